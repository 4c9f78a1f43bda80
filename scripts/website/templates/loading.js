const startupFiles = JSON.parse(document.getElementById("startup-files").textContent);
// The kernel loads the same files, so the browser downloads each only once.
const load = async (file) => {
  const answer = await fetch(file);
  if (!answer.ok) throw new Error(`${file}: ${answer.status}`);
  await answer.arrayBuffer();
};
const line = document.getElementById("python");
const fail = () => {
  line.textContent = "Python could not be loaded. Check your connection, then reload this page.";
};
Promise.all(startupFiles.map(load)).then(() => line.remove(), fail);
