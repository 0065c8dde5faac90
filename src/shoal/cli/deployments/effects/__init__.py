"""Shows what a command does to production before it does so, and asks if that is harmful."""
