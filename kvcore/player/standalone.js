// Starts the player on the page that page.py builds.

const recording = JSON.parse(document.getElementById("recording").textContent);
window.player = new Player(document.getElementById("player"), recording);
document.body.addEventListener("keydown", (event) => {
  if (event.target === document.body) window.player.onKeyDown(event);
});
