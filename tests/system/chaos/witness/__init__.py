"""The witness: it knows what the operator did, what commands printed and what the site answered, and nothing else.

It imports only the standard library, so it can't share a mistake with Shoal.
"""
