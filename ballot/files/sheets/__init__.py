"""Reads the rows and cells of CSV files and workbooks, without interpreting the table.

Start with `sheet`, which yields rows, and runs `workbook` in a subprocess for spreadsheet files.
`cells`, `decimals` and `ranks` parse values. `xlsx` writes workbooks.
"""
