"""Measures how much wrong code the tests without root notice, with a sample of one-line mutations.

mutmut generates all mutations of a package before it tries one, and Cosmic Ray runs one fixed command for each. Here, a
seed draws a few lines out of thousands, and each mutation meets only the tests that reach its line.
"""
