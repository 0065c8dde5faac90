"""`shoal stack copy-data`: which data of one stack takes the place of which data of another, and who may ask for it."""
