"""What the nodes tell, for all who want to see it: rules in observer.py, names in sight.py."""
