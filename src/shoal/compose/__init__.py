"""Compose files: parsing, and conversion to requests of the API.

`loading` merges files into one project, in which every value keeps its file and line, so that errors can name them.
`converting` makes specs of it, and warns where they must mean something else than under Compose. Pure: callers supply
the contents of the files.
"""
