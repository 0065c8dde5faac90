"""`shoal migrate`. `switching` runs on a manager of both swarms, everything else on the user's machine."""
