// Package editdistance measures how near a misspelled word is to a known one.
package editdistance
