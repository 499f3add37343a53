// Package wording translates the frozen messages of Apply into standard terms.
//
// Feature levels 1 to 7 hash message text, so the literals in package fsm cannot change. From level.DigestWithoutText on, fsm
// passes finished messages through Standard. To reword a frozen message, add a row to the table and leave its literal alone.
//
// Only a whole message is translated, and its arguments are copied unchanged, so names and reasons that users wrote stay as they are.
package wording
