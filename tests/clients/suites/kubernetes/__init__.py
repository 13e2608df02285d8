"""A regular package, so that an installed package named kubernetes does not take precedence."""
