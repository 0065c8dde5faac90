"""A shop whose orders come with a file. A worker writes a receipt for each."""
