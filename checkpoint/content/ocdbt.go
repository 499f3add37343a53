package content

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math"

	"github.com/klauspost/compress/zstd"
)

// OCDBT is the key-value store in which Orbax keeps arrays: a manifest names the root of a B+tree, whose nodes and values are
// byte ranges of data files. The format is specified in TensorStore's documentation of its "ocdbt" driver.
const (
	ocdbtManifestMagic = "\x0c\xdb\x3a\x2a"
	ocdbtNodeMagic     = "\x0c\xdb\x20\xde"

	// MaxOCDBTNode bounds a manifest or node in bytes, both encoded and decoded. Orbax splits nodes at 100,000,000.
	MaxOCDBTNode = 128 << 20
	// maxOCDBTTree bounds the decoded bytes of all nodes and file names of one database.
	maxOCDBTTree = 512 << 20
	// maxOCDBTKey is the length at which keys are cut off. They are the names of arrays.
	maxOCDBTKey = 1 << 10
)

const malformedOCDBT = Torn("its list of data files is malformed")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Extent is a range of bytes in a data file, whose path is relative to the manifest's directory.
type Extent struct {
	Path           string
	Offset, Length uint64
}

// OCDBTFiles gives WalkOCDBT access to the data files of a database.
type OCDBTFiles interface {
	// Read returns the bytes of a tree node.
	Read(Extent) ([]byte, error)
	// Require is called for each value that is stored outside the tree, and fails if its file is missing or too short.
	Require(Extent) error
}

// ocdbtVisitor is an OCDBTFiles that is told every key. The value is inline if the extent has no path.
type ocdbtVisitor interface {
	Visit(key string, inline []byte, stored Extent)
}

// WalkOCDBT checks the manifest and the tree of the newest version, and requires every value. Values are not read. The error
// is Torn, ErrUnknown for another version of the format or a tree beyond the bounds, or one that files returned.
func WalkOCDBT(manifest []byte, files OCDBTFiles) error {
	decompressor, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(MaxOCDBTNode))
	if err != nil {
		return err
	}
	defer decompressor.Close()
	w := &ocdbtWalk{files: files, decompressor: decompressor}
	w.visitor, _ = files.(ocdbtVisitor)
	return w.walkManifest(manifest)
}

type ocdbtWalk struct {
	files        OCDBTFiles
	visitor      ocdbtVisitor // may be nil
	decompressor *zstd.Decoder
	decoded      uint64 // bytes so far, against maxOCDBTTree
}

// dataFile is an entry of a node's table of files. Paths in the nodes that it holds are relative to base.
type dataFile struct{ path, base string }

// unwrap checks the header and checksum that manifests and nodes share, and returns the body.
func (w *ocdbtWalk) unwrap(data []byte, magic string) (*fields, error) {
	const lengthEnd, checksumSize = 12, 4
	if len(data) < lengthEnd {
		return nil, cutOff
	}
	if !bytes.HasPrefix(data, []byte(magic)) {
		return nil, Torn("it has no OCDBT header")
	}
	length := binary.LittleEndian.Uint64(data[len(magic):])
	if length > MaxOCDBTNode {
		return nil, ErrUnknown
	}
	end := len(data) - checksumSize
	if length != uint64(len(data)) || end < lengthEnd {
		return nil, cutOff
	}
	if crc32.Checksum(data[:end], castagnoli) != binary.LittleEndian.Uint32(data[end:]) {
		return nil, Torn("its checksum is wrong")
	}
	body := &fields{rest: data[lengthEnd:end]}
	version, compression := body.varint(), body.varint()
	if version != 0 || compression > 1 {
		return nil, ErrUnknown
	}
	if compression == 1 {
		var err error
		if body.rest, err = w.decompressor.DecodeAll(body.rest, nil); err != nil {
			return nil, ErrUnknown // the checksum is right, so this is a limit of the reader
		}
	}
	return body, w.charge(uint64(len(body.rest)))
}

func (w *ocdbtWalk) charge(bytes uint64) error {
	w.decoded += bytes
	if w.decoded > maxOCDBTTree {
		return ErrUnknown
	}
	return nil
}

func (w *ocdbtWalk) walkManifest(data []byte) error {
	body, err := w.unwrap(data, ocdbtManifestMagic)
	if err != nil {
		return err
	}
	body.bytes(16) // UUID
	if kind := body.varint(); kind != 0 {
		return ErrUnknown // versions are in numbered manifests, which Orbax does not write
	}
	body.column(2) // limits of inline values and of nodes
	body.bytes(1)  // arity of the version tree
	if compression := body.varint(); compression != 0 {
		body.bytes(4) // level
	}
	table, err := w.readFileTable(body, "")
	if err != nil {
		return err
	}
	versions := body.varint()
	body.column(versions) // generation numbers, ascending
	heights := body.bytes(versions)
	ids, offsets, lengths := body.column(versions), body.column(versions), body.column(versions)
	if body.failed || versions == 0 {
		return malformedOCDBT
	}
	for _, column := range []*fields{ids, offsets, lengths} {
		column.column(versions - 1)
	}
	id, offset, length := ids.varint(), offsets.varint(), lengths.varint()
	if length == math.MaxUint64 { // an empty database has no root
		return nil
	}
	return w.walkNode(table, id, offset, length, heights[versions-1], "")
}

// readFileTable reads a prefix-compressed list of paths.
func (w *ocdbtWalk) readFileTable(body *fields, parentBase string) ([]dataFile, error) {
	const entryOverhead = 32 // bytes of a dataFile
	count := body.varint()
	shared := body.column(max(count, 1) - 1)
	suffixes, bases := body.column(count), body.column(count)
	var table []dataFile
	previous := ""
	for i := uint64(0); i < count && !body.failed; i++ {
		var prefix uint64
		if i > 0 {
			prefix = shared.varint()
		}
		if prefix > uint64(len(previous)) {
			return nil, malformedOCDBT
		}
		previous = previous[:prefix] + string(body.bytes(suffixes.varint()))
		base := bases.varint()
		if base > uint64(len(previous)) {
			return nil, malformedOCDBT
		}
		path := parentBase + previous
		if err := w.charge(entryOverhead + uint64(len(path))); err != nil {
			return nil, err
		}
		table = append(table, dataFile{path: path, base: path[:len(parentBase)+int(base)]})
	}
	return table, nil
}

// walkNode walks a subtree. Heights must fall by one at each level, which rules out cycles.
func (w *ocdbtWalk) walkNode(parentTable []dataFile, id, offset, length uint64, height byte, keyPrefix string) error {
	if id >= uint64(len(parentTable)) {
		return malformedOCDBT
	}
	if length > MaxOCDBTNode {
		return ErrUnknown
	}
	data, err := w.files.Read(Extent{Path: parentTable[id].path, Offset: offset, Length: length})
	if err != nil {
		return err
	}
	body, err := w.unwrap(data, ocdbtNodeMagic)
	if err != nil {
		return err
	}
	if !bytes.Equal(body.bytes(1), []byte{height}) {
		return malformedOCDBT
	}
	table, err := w.readFileTable(body, parentTable[id].base)
	if err != nil {
		return err
	}
	entries := body.varint()
	keys := &keyList{prefix: keyPrefix, shared: body.column(max(entries, 1) - 1), lengths: body.column(entries)}
	if height == 0 {
		keys.suffixes.rest = body.bytes(keys.lengths.sum())
		return w.requireValues(body, table, entries, keys)
	}
	common := body.column(entries) // lengths of the prefixes that the subtrees leave out of their keys
	keys.suffixes.rest = body.bytes(keys.lengths.sum())
	ids, offsets, lengths := body.column(entries), body.column(entries), body.column(entries)
	if body.failed {
		return malformedOCDBT
	}
	for range entries {
		prefix := keys.next(common.varint())
		if err := w.walkNode(table, ids.varint(), offsets.varint(), lengths.varint(), height-1, prefix); err != nil {
			return err
		}
	}
	return nil
}

// requireValues requires the values of a leaf that are not inline.
func (w *ocdbtWalk) requireValues(body *fields, table []dataFile, entries uint64, keys *keyList) error {
	lengths, kinds := body.column(entries), body.column(entries)
	indirect := kinds.sum() // a kind is 0 for inline and 1 for indirect
	ids, offsets := body.column(indirect), body.column(indirect)
	if body.failed {
		return malformedOCDBT
	}
	for range entries {
		length := lengths.varint()
		if kinds.varint() == 0 {
			w.visit(keys, body.bytes(length), Extent{})
			continue
		}
		id := ids.varint()
		if id >= uint64(len(table)) {
			return malformedOCDBT
		}
		stored := Extent{Path: table[id].path, Offset: offsets.varint(), Length: length}
		if err := w.files.Require(stored); err != nil {
			return err
		}
		w.visit(keys, nil, stored)
	}
	return nil
}

func (w *ocdbtWalk) visit(keys *keyList, inline []byte, stored Extent) {
	if w.visitor != nil {
		w.visitor.Visit(keys.next(maxOCDBTKey), inline, stored)
	}
}

// keyList has the keys of a node. Each but the first shares some bytes with the one before.
type keyList struct {
	prefix          string
	shared, lengths *fields
	suffixes        fields
	last            []byte
	hasBegun        bool
}

// next returns the node's prefix and at most n bytes of the next key.
func (k *keyList) next(n uint64) string {
	if k.hasBegun {
		k.last = k.last[:min(k.shared.varint(), uint64(len(k.last)))]
	}
	k.last, k.hasBegun = append(k.last, k.suffixes.bytes(k.lengths.varint())...), true
	return k.prefix + string(k.last[:min(n, uint64(len(k.last)), uint64(maxOCDBTKey-len(k.prefix)))])
}

// fields reads consecutive fields. Reading past the end sets failed and returns zero values.
type fields struct {
	rest   []byte
	failed bool
}

func (f *fields) varint() uint64 {
	value, size := binary.Uvarint(f.rest)
	if size <= 0 {
		f.failed = true
		return 0
	}
	f.rest = f.rest[size:]
	return value
}

func (f *fields) bytes(n uint64) []byte {
	if n > uint64(len(f.rest)) {
		f.failed = true
		return nil
	}
	data := f.rest[:n]
	f.rest = f.rest[n:]
	return data
}

// column skips n varints and returns a reader for them.
func (f *fields) column(n uint64) *fields {
	start := f.rest
	for i := uint64(0); i < n && !f.failed; i++ {
		f.varint()
	}
	return &fields{rest: start[:len(start)-len(f.rest)]}
}

// sum adds up a column without consuming it.
func (f fields) sum() (total uint64) {
	for len(f.rest) > 0 && !f.failed {
		total += f.varint()
	}
	return total
}
