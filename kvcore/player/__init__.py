"""The player: an animation of a simulation that can be paused, stepped and rewound.

Notebooks open it with `kvcore.lab.player`. Only `widget.py` needs Jupyter.

    events.py         converts the simulator's trace to player events
    calls.py          does the same for client traffic
    reconnections.py  decides which reconnections move a client
    call_text.py      describes client calls
    message_text.py   describes messages
    bucket.py         computes a bucket's values from applied entries
    recording.py      the events, heartbeats and timers of a run
    state.py          computes the cluster state from events
    page.py           bundles the scripts and builds a standalone HTML page
    widget.py         the notebook widget, which executes clicks
    replica_table.py  the substitute for real servers
    markup.js         builds HTML, and escapes every value
    playback.js       seeks through a recording
    steps.js          groups events into captioned steps, and sets their pace
    geometry.js       places servers, clients, walls and labels
    scene.js          draws the servers, clients and messages
    logs.js           draws the logs
    player.js         the caption and the controls
    position.js       remembers where each player stopped
    live.js           sends commands to the kernel
    standalone.js     starts the player on a standalone page
"""
