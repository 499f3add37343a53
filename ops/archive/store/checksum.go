package store

import (
	"crypto/sha256"
	"database/sql"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"slices"

	"google.golang.org/protobuf/proto"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// withChecksum returns an encoded record as it is stored.
func withChecksum(encoded []byte) []byte {
	return binary.BigEndian.AppendUint32(slices.Clip(encoded), crc32.Checksum(encoded, castagnoli))
}

// verifyChecksum inverts withChecksum.
func verifyChecksum(stored []byte) ([]byte, error) {
	end := len(stored) - crc32.Size
	if end < 0 || binary.BigEndian.Uint32(stored[end:]) != crc32.Checksum(stored[:end], castagnoli) {
		return nil, fmt.Errorf("%w: a record does not match its checksum", ErrDamaged)
	}
	return stored[:end], nil
}

func decodeRecord(stored []byte, into proto.Message) error {
	encoded, err := verifyChecksum(stored)
	if err != nil {
		return err
	}
	return proto.Unmarshal(encoded, into)
}

func verifyBlob(sha string, data []byte) error {
	if sum := sha256.Sum256(data); hex.EncodeToString(sum[:]) != sha {
		return fmt.Errorf("%w: blob %s does not match its hash", ErrDamaged, sha)
	}
	return nil
}

// eachRecord calls visit for the verified encoding in each row, as eachRow does, and reports whether visit wants more. visit must not
// keep the bytes.
func eachRecord(rows *sql.Rows, visit func(encoded []byte) (bool, error)) (more bool, err error) {
	var stored sql.RawBytes
	more = true
	err = eachRow(rows, func() (bool, error) {
		if err := rows.Scan(&stored); err != nil {
			return false, err
		}
		encoded, err := verifyChecksum(stored)
		if err == nil {
			more, err = visit(encoded)
		}
		return more, err
	})
	return more, err
}
