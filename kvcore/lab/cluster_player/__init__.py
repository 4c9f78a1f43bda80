"""The cluster player: an interactive animation that can be paused, stepped and rewound.

This package shows the recordings and frontend of `kvcore.playback` in a notebook:

    player.py        the notebook entry point
    widget.py        the notebook widget for a running simulation
    clicks.py        executes clicks and formats the equivalent Python

Real servers cannot be rewound, so their player shows only the current state:

    live_reader.py   converts server reports to state and events
    live_player.py   the object that Jupyter displays
    live_widget.py   the notebook widget
"""
