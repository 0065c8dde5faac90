"""Random histories of a team's releases, judged by what the tasks really get.

`model.py` says what a user expects, and shares no code with Shoal. `hosts.py` gives the simulated hosts images and real
folders, and records what each task has got. `history.py` does things to both.

    pytest tests/sim/releases -k "seed_17]" -s      # one history, with all that it prints
"""
