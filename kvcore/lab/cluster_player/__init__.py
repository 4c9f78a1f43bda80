"""The cluster player: an interactive animation that can be paused, stepped and rewound.

    player.py        the notebook entry point
    events.py        converts the simulator's trace to player events
    bucket.py        computes a bucket's values from applied entries
    recording.py     the events, heartbeats and timers of a run
    state.py         computes the cluster state from events
    widget.py        the notebook widget for a running simulation
    clicks.py        executes clicks and formats the equivalent Python
    page.py          bundles the scripts and builds a standalone HTML page
    playback.js      seeks through a recording
    picture.js       draws a state
    player.js        controls, event list and table
    live.js          sends commands to the kernel

Real servers cannot be rewound, so their player shows only the current state:

    live_reader.py   converts server reports to state and events
    live_player.py   the object that Jupyter displays
    live_widget.py   the notebook widget
    real_servers.js  the player without playback controls
"""
