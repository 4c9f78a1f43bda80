// The player for real servers. They have no recorded history and no virtual clock, so it hides the
// playback controls, along with the buttons for faults that the backend does not support.

const PLAYBACK_CONTROLS = "[data-do=play], [data-do=back], [data-do=next], [data-do=half], .jumps, label:has([data-do=speed]), .scale, input[type=range], .now";

class RealServerPlayer extends Player {
  build() {
    super.build();
    this.root.setAttribute("aria-label", "The cluster as it is now");
    for (const control of this.root.querySelectorAll(PLAYBACK_CONTROLS)) control.hidden = true;
  }

  get isInPresent() {
    return true;
  }

  play() {}
  pause() {}
  drawScale() {}

  // Real servers cannot be rewound, so a click on an event only shows its text.
  jump(count) {
    this.explain(this.playback.recording.events[count - 1].text);
  }

  onKeyDown(event) {
    if (event.key === "Enter" || event.key === " ") super.onKeyDown(event);
  }
}

class RealServerConnection extends KernelConnection {
  constructor(model, element) {
    super(model, element);
    this.lacks = model.get("part").lacks; // by method: why it is unsupported, or ""
  }

  button(label, ...commands) {
    return commands.some(({ verb }) => this.lacks[verb]) ? "" : super.button(label, ...commands);
  }

  renderFaultButtons(player) {
    const [kind, name] = player.picture.chosen.split(" ");
    const isKnown = kind !== "server" || player.playback.state.machines?.[name]?.state in ACTIONS_BY_STATUS;
    const reason = { server: this.lacks.crash, link: this.lacks.cut }[kind];
    return `${isKnown ? super.renderFaultButtons(player) : ""}${reason ? `<span>${escaped(reason)}</span>` : ""}`;
  }
}
