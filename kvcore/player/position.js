// Remembers where each player stopped, for a reloaded page or a moved cell.
//
// The browser keeps the positions, so that stepping never has to wait for the kernel.

const POSITIONS_KEY = "kvcore.player.positions";
const MAX_POSITIONS = 50;

// Apply `change` to the stored positions, oldest first, and return its result.
function usePositions(change) {
  try {
    const positions = new Map(JSON.parse(localStorage.getItem(POSITIONS_KEY)));
    const result = change(positions);
    localStorage.setItem(POSITIONS_KEY, JSON.stringify([...positions].slice(-MAX_POSITIONS)));
    return result;
  } catch (error) {
    if (!(error instanceof DOMException)) throw error; // the storage is blocked or full
  }
}

// Move a player to the position that is stored under `id`, and store its later positions there.
function keepPosition(player, id) {
  const stored = usePositions((positions) => positions.get(id));
  if (stored) player.position = stored;
  let latest = JSON.stringify(player.position);
  player.onDraw = () => {
    const { position } = player;
    if (JSON.stringify(position) === latest) return;
    latest = JSON.stringify(position);
    usePositions((positions) => {
      positions.delete(id); // so that it becomes the newest
      positions.set(id, position);
    });
  };
}
