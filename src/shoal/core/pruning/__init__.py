"""What pruning may remove, and which images nodes remove by themselves."""
