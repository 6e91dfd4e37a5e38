"""Old logs replay with the results of the releases that wrote them.

| module | what it has |
|---|---|
| ``probes``, ``parts`` | commands whose results have changed between releases |
| ``__main__``, ``crash`` | the generator of ``crashed.tar.xz``, which runs the real releases |
| ``guards`` | for each old branch, the probe or the test that notices its loss |
| ``test_replays`` | replays the samples, with all old branches and without each of them |
| ``test_branches`` | the old branches that neither a sample nor another test reaches |
| ``test_epoch`` | new commands get current rules, and a new group loads no old code |
"""
