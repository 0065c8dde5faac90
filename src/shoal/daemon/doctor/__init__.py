"""Gathers facts for `shoal doctor`; `core.doctor` judges them."""
