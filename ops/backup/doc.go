// Package backup writes and reads backup archives. It streams in both directions and does not know where archives are
// kept: see package store for that, and package schedule for periodic backups.
//
// An archive of format 1 is:
//
//	muster-backup 1\n
//	the Header as one line of JSON\n
//	SHA-256 of those two lines, hexadecimal\n
//	frames
//
// Every later format keeps these three lines, so that a newer archive can be told from a damaged one.
//
// A frame is its length (4 bytes, big-endian), the length's complement, the data, an HMAC-SHA-256 and a SHA-256. Both cover
// the previous frame's SHA-256 (the header's, for the first frame), the length and the data; the SHA-256 also covers the HMAC.
// An empty frame ends the archive. The checksums find damage without any key. The HMAC is needed because age does not
// authenticate the sender: anybody who knows the public half of the recovery key can encrypt to it. No byte reaches the
// decrypter before its frame is authenticated.
//
// The frames' data is an age file, which holds a zstd stream, which holds named sections. A section is the length of its name
// (1 byte), the name, and chunks (4 bytes of length, data) up to an empty one. An empty name ends the list. The manifest comes
// first. A reader skips sections that it does not know, so adding one needs no new format.
//
// It is not meant for other programs.
package backup
