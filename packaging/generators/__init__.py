"""Makes files from the declarations of the API's methods, for the repository and the package."""
