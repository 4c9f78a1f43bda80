// Resize each frame to fit its content.
for (const frame of document.querySelectorAll("iframe")) {
  const fit = () => {
    const shown = frame.contentDocument?.querySelector("main");
    if (!shown) return;
    new ResizeObserver(() => (frame.style.height = `${shown.offsetHeight + 40}px`)).observe(shown);
  };
  frame.addEventListener("load", fit);
  if (frame.contentDocument?.readyState === "complete") fit();
}
