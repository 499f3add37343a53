package spool

import "encoding/binary"

// Key is a list of values, encoded so that keys compare as bytes in the order of their first differing values.
type Key []byte

// Number appends a number.
func (k Key) Number(n int64) Key { return binary.BigEndian.AppendUint64(k, uint64(n)^1<<63) }

// Text appends a text. Its end sorts before every character but NUL, which no column has.
func (k Key) Text(text string) Key { return append(append(k, text...), 0) }

// ReverseFrom reverses the order of the values from an offset on.
func (k Key) ReverseFrom(offset int) {
	for i := offset; i < len(k); i++ {
		k[i] = ^k[i]
	}
}
