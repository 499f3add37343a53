// Package spreadsheet writes CSV that is safe to open in Excel, LibreOffice or Google Sheets.
//
// Those programs evaluate a cell that begins with =, +, - or @ as a formula, also if it is quoted. Names that users choose could
// thus run commands or leak data on the reader's machine, so such a cell gets a leading apostrophe.
package spreadsheet
