"""What git knows about a checkout. Every call of git goes through here."""
