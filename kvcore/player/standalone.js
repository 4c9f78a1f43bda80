// Starts the player on the page that page.py builds.

const embeddedRecording = JSON.parse(document.getElementById("recording").textContent);
window.player = new Player(document.getElementById("player"), embeddedRecording);
document.body.addEventListener("keydown", (event) => {
  if (event.target === document.body) window.player.onKeyDown(event);
});
