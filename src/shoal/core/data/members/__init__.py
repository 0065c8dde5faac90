"""The data of services that replicate it themselves. `core/members` keeps their majority."""
