const startupFiles = JSON.parse(document.getElementById("startup-files").textContent);
const frame = document.getElementById("split");
const begin = () => {
  const { player } = frame.contentWindow;
  const shown = frame.contentDocument.querySelector("main");
  new ResizeObserver(() => (frame.style.height = `${shown.offsetHeight + 40}px`)).observe(shown);
  player.jump(player.steps.findIndex((step) => step.kind === "fault"));
  if (!player.reducedMotion.matches) player.play();
};
// Prefetch the Python runtime while the visitor reads this page.
const load = () => {
  if (navigator.connection?.saveData) return;
  for (const file of startupFiles) {
    document.head.append(
      Object.assign(document.createElement("link"), { rel: "prefetch", href: file }),
    );
  }
};
if (document.readyState === "complete") load();
else addEventListener("load", load);
if (frame.contentDocument?.readyState === "complete" && frame.contentWindow.player) begin();
else frame.addEventListener("load", begin);
