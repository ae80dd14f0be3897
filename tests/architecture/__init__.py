"""Rules about the project itself: layers, forbidden imports, lengths, the top level, links."""
