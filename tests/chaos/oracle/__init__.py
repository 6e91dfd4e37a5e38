"""Small programs whose verdicts are known: correct ones, and ones with one defect each."""
