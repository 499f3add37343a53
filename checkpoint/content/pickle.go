package content

import (
	"errors"
	"io"
	"math"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// Shard is the name of a shard of PyTorch's distributed checkpoint.
var Shard = lazyregexp.New(`^__\d+_\d+\.distcp$`)

// ReadItems reads the .metadata of PyTorch's distributed checkpoint and tells which shards it speaks of, each at least once, with a number of bytes
// that the shard has at least (0 where it does not say). The file is a pickle. Its instructions are read in order, and none is carried
// out: the reader knows how long each is, and recognises the records that say in which file a tensor lies, where, and how long it is.
// item gets the name and the place of most parts of tensors. The name is valid only during the call.
//
// It returns how many bytes it read. The error is Torn if the pickle does not end where the file does, ErrUnknown if it has instructions that
// nobody knows or names too many shards, or that of the reader.
func ReadItems(
	from io.Reader, found func(shard string, size uint64), item func(name []byte, shard string, offset, length uint64),
) (int64, error) {
	p := &pickle{
		stream: newStream(from), memory: map[uint64]value{}, shardsByName: map[string]value{}, names: map[uint64]string{},
		found: found, item: item,
	}
	for p.err == nil && !p.step() {
	}
	if errors.Is(p.err, io.EOF) {
		return p.offset(), cutOff
	}
	if p.err != nil {
		return p.offset(), p.err
	}
	if p.fill(1) {
		return p.offset(), Torn("it has trailing data")
	}
	if !errors.Is(p.err, io.EOF) {
		return p.offset(), p.err
	}
	return p.offset(), nil
}

const (
	// These bound the memory to about 100 MB. PyTorch writes each shard's name once, or a few times.
	maxShards, maxRemembered = 500_000, 1 << 20
	// maxNames covers the list of tensors with which the metadata begins. Each rank then writes a name anew, or
	// refers to that list.
	maxNames = 1 << 16
	// longestWord is more than the name of any shard or tensor.
	longestWord = 256
)

// value is what an instruction pushes. number is that of an integer, or the index of a shard.
type value struct {
	kind   kind
	number uint64
}

type kind byte

const (
	other kind = iota
	integer
	// anyWord may be the name of a tensor.
	anyWord
	shard
	// These are the keys of the records that say which tensor lies where.
	nameKey
	pathKey
	offsetKey
	lengthKey
)

// pickle is a pickle that is being read. A model's has hundreds of millions of instructions, so they allocate nothing.
type pickle struct {
	stream
	// memory has the words to which later instructions refer by number, from firstWord on. next is the number of the next thing.
	memory          map[uint64]value
	firstWord, next uint64
	// last is a ring of what was pushed, with the newest at top.
	last         [8]value
	top          uint8
	shards       []string
	shardsByName map[string]value
	// names has words by their numbers. word is the last anyWord, and name that of the next record; empty if it is not known.
	names      map[uint64]string
	word, name []byte
	found      func(string, uint64)
	item       func([]byte, string, uint64, uint64)
}

// operandBytes is the size of the number that follows an instruction which step knows.
var operandBytes = [256]int{
	0x80: 1, 0x95: 8, // protocol, frame
	'q': 1, 'r': 4, 'h': 1, 'j': 4, // the number under which something is remembered
	0x8c: 1, 'X': 4, 0x8d: 8, 0x8a: 1, // the length of a word, or of a long integer
	'K': 1, 'M': 2, 'J': 4, // an integer
}

func (p *pickle) push(v value) {
	p.top++
	p.last[p.top%8] = v
}

// pushed returns what was pushed so many instructions before the last.
func (p *pickle) pushed(before uint8) value { return p.last[(p.top-before)%8] }

// line reads to the end of a line, as old instructions have it.
func (p *pickle) line() {
	for p.err == nil && p.take(1) != '\n' {
	}
}

// text reads a word of n bytes, and returns its value.
func (p *pickle) text(n uint64) value {
	if n > longestWord {
		p.skip(n)
		return value{}
	}
	word := p.bytes(int(n))
	switch string(word) {
	case "fqn":
		return value{kind: nameKey}
	case "relative_path":
		return value{kind: pathKey}
	case "offset":
		return value{kind: offsetKey}
	case "length":
		return value{kind: lengthKey}
	}
	if known, isKnown := p.shardsByName[string(word)]; isKnown {
		return known
	}
	if len(word) == 0 || word[0] != '_' || !Shard.Match(word) {
		if p.word = append(p.word[:0], word...); p.pushed(0).kind == nameKey {
			p.name = append(p.name[:0], word...)
		}
		return value{kind: anyWord}
	}
	if len(p.shards) == maxShards {
		p.err = ErrUnknown
		return value{}
	}
	name, v := string(word), value{shard, uint64(len(p.shards))}
	p.shards, p.shardsByName[name] = append(p.shards, name), v
	p.found(name, 0)
	return v
}

// record tells of a tensor whose record has just been put together.
func (p *pickle) record() {
	name, offset, length := p.pushed(4), p.pushed(2), p.pushed(0)
	hasKeys := p.pushed(5).kind == pathKey && p.pushed(3).kind == offsetKey && p.pushed(1).kind == lengthKey
	hasPlace := offset.kind == integer && length.kind == integer && length.number <= math.MaxUint64-offset.number
	if hasKeys && name.kind == shard && hasPlace {
		p.found(p.shards[name.number], offset.number+length.number)
		if len(p.name) > 0 {
			p.item(p.name, p.shards[name.number], offset.number, length.number)
		}
		p.name = p.name[:0]
	}
}

// Instructions by what follows them; Python's Lib/pickletools.py describes them. Those that matter have cases of their own in step.
const (
	makes      = ")}]NRQolt2d\x81\x85\x86\x87\x88\x89\x8f\x91\x92\x93\x97" // nothing; they push something made of what was there
	uses       = "(01abes\x90\x98"                                         // nothing; they push nothing
	bytes1     = "CU"                                                      // a length of one byte, and so many bytes
	bytes4     = "BT\x8b"                                                  // the same with four
	bytes8     = "\x8e\x96"                                                // the same with eight
	lines      = "FILSVPgp"                                                // a line
	twoLines   = "ci"                                                      // two lines
	extensions = "\x82\x83"                                                // one or two bytes
)

// isPlainMaker and isPlainUser make the most frequent instructions quick.
var isPlainMaker, isPlainUser = setOf(makes), setOf(uses)

func setOf(class string) (has [256]bool) {
	for i := range len(class) {
		has[class[i]] = true
	}
	return has
}

// skipOperand reads the rest of an instruction that pushes nothing of interest.
func (p *pickle) skipOperand(op byte) {
	is := func(class string) bool { return strings.IndexByte(class, op) >= 0 }
	switch {
	case is(bytes1):
		p.skip(p.take(1))
	case is(bytes4):
		p.skip(p.take(4))
	case is(bytes8):
		p.skip(p.take(8))
	case is(lines):
		p.line()
	case is(twoLines):
		p.line()
		p.line()
	case is(extensions):
		p.skip(uint64(op - 0x81))
	case op == 0x84:
		p.skip(4)
	case op == 'G':
		p.skip(8)
	case p.err == nil:
		p.err = ErrUnknown
	}
}

// step reads one instruction, and reports whether it is the last.
func (p *pickle) step() (isLast bool) {
	op := byte(p.take(1))
	var operand uint64
	if size := operandBytes[op]; size > 0 {
		operand = p.take(size)
	}
	switch op {
	case '.':
		return true
	case 0x80, 0x95: // protocol, frame
	case 0x94: // remember what was pushed
		p.remember(p.next)
	case 'q', 'r':
		delete(p.memory, operand)
		p.remember(operand)
	case 'h', 'j':
		p.push(p.recall(operand))
	case 0x8c, 'X', 0x8d:
		p.push(p.text(operand))
	case 'K', 'M', 'J':
		p.push(value{integer, operand})
	case 0x8a: // an integer of any length
		p.push(p.long(operand))
	case 'u':
		p.record()
	default:
		if isPlainUser[op] {
			break
		}
		if p.push(value{}); !isPlainMaker[op] {
			p.skipOperand(op)
		}
	}
	return false
}

// remember keeps what was pushed last under a number, if it is a word that matters. Forgetting one only leaves a size unknown.
func (p *pickle) remember(n uint64) {
	if v := p.pushed(0); v.kind >= shard && len(p.memory) < maxRemembered {
		if len(p.memory) == 0 || n < p.firstWord {
			p.firstWord = n
		}
		p.memory[n] = v
	}
	if p.pushed(0).kind == anyWord && len(p.names) < maxNames {
		p.names[n] = string(p.word)
	}
	p.next = n + 1
}

func (p *pickle) recall(n uint64) value {
	if p.pushed(0).kind == nameKey {
		p.name = append(p.name[:0], p.names[n]...)
	}
	if n < p.firstWord {
		return value{}
	}
	return p.memory[n]
}

func (p *pickle) long(size uint64) value {
	if size > 8 {
		p.skip(size)
		return value{}
	}
	return value{integer, p.take(int(size))}
}
