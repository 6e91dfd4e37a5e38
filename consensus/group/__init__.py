"""What every machine of a group gets: calls that apply once, events, timers, checks and switches.

The modules here combine the user's machines and the services into one ``StateMachine``. Each
folder has the services for one subject. ``reports`` and ``descriptions`` have what they share.
"""
