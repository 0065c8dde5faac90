"""What a token may see and write. Whatever isn't listed as allowed is refused.

`api/tokens/guard.py` asks about each request, and the store about each write, whichever endpoint has caused it.
"""
