"""Store the results, and generate the tables, the feedback and the sheet to upload."""
