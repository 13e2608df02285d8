"""A regular package, so that an installed package named patroni does not take precedence."""
