"""Where the data of tasks is, and what that means for them."""
