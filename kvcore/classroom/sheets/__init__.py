"""Read the files that instructors and platforms save, and write spreadsheets."""
