"""The player: an animation of a simulation that can be paused, stepped and rewound.

Notebooks open it with `kvcore.lab.player`. Only `widget.py` needs Jupyter.

    events.py         converts the simulator's trace to player events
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
    picture.js        draws a state
    player.js         controls, event list and table
    live.js           sends commands to the kernel
"""
