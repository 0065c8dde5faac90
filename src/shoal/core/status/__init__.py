"""The one list of what is wrong with a swarm, which all commands, pages, metrics and notifications show."""
