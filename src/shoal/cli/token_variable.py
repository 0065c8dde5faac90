"""The name of the variable with a token. Every start of `shoal` reads it, so this module imports nothing."""

TOKEN_VARIABLE = "SHOAL_TOKEN"  # noqa: S105
