package content

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"regexp"
	"strings"
)

// MaxPickle is the largest pickle that ReadShards takes, in bytes. PyTorch's .metadata has hundreds of MiB with 10,000 ranks.
const MaxPickle = 1 << 30

// Shard is the name of a shard of PyTorch's distributed checkpoint.
var Shard = regexp.MustCompile(`^__\d+_\d+\.distcp$`)

// ReadShards reads the .metadata of PyTorch's distributed checkpoint and tells which shards it speaks of, each at least once, with a number of bytes
// that the shard has at least (0 where it does not say). The file is a pickle. Its instructions are read in order, and none is carried
// out: the reader knows how long each is, and recognises the records that say in which file a tensor lies, where, and how long it is.
//
// It returns how many bytes it read. The error is Torn if the pickle does not end where the file does, ErrUnknown if it has instructions that
// nobody knows or is larger than MaxPickle, or that of the reader.
func ReadShards(from io.Reader, found func(shard string, size uint64)) (int64, error) {
	p := &pickle{r: bufio.NewReaderSize(io.LimitReader(from, MaxPickle), 256<<10), memory: map[uint64]value{}, found: found}
	for {
		stop, err := p.step()
		switch {
		case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
			if p.read >= MaxPickle {
				return p.read, ErrUnknown
			}
			return p.read, cutOff
		case err != nil:
			return p.read, err
		case stop:
			if _, err := p.r.ReadByte(); err == nil {
				return p.read, Torn("it has trailing data")
			} else if !errors.Is(err, io.EOF) {
				return p.read, err
			}
			return p.read, nil
		}
	}
}

// value is what an instruction pushes: a word or number that matters here, or something else.
type value struct {
	word   string
	number uint64
	kind   byte
}

const (
	other byte = iota
	word
	number
)

// pickle is a pickle that is being read.
type pickle struct {
	r      *bufio.Reader
	read   int64
	memory map[uint64]value // words to which later instructions refer by number
	next   uint64           // number of the next thing that is remembered
	last   [6]value         // what was pushed last, the newest at the end
	found  func(string, uint64)
}

// Keys of the records that say where a tensor lies.
var recordKeys = map[string]bool{"relative_path": true, "offset": true, "length": true}

// operandBytes is the size of the number that follows an instruction which step knows.
var operandBytes = [256]int{0x80: 1, 0x95: 8, 'q': 1, 'r': 4, 'h': 1, 'j': 4, 0x8c: 1, 'X': 4, 0x8d: 8, 'K': 1, 'M': 2, 'J': 4}

func (p *pickle) push(v value) {
	copy(p.last[:], p.last[1:])
	p.last[5] = v
}

// take reads n bytes that make up a number, the lowest first.
func (p *pickle) take(n int) (uint64, error) {
	var b [8]byte
	k, err := io.ReadFull(p.r, b[:n])
	p.read += int64(k)
	return binary.LittleEndian.Uint64(b[:]), err
}

func (p *pickle) skip(n uint64) error {
	k, err := io.CopyN(io.Discard, p.r, int64(min(n, 1<<62)))
	p.read += k
	return err
}

// line reads to the end of a line, as old instructions have it.
func (p *pickle) line() error {
	for {
		b, err := p.take(1)
		if err != nil || b == '\n' {
			return err
		}
	}
}

// text reads a word and pushes it if it matters.
func (p *pickle) text(n uint64) error {
	const longest = 64
	if n > longest {
		p.push(value{})
		return p.skip(n)
	}
	b := make([]byte, n)
	k, err := io.ReadFull(p.r, b)
	p.read += int64(k)
	v := value{}
	if s := string(b); recordKeys[s] || Shard.MatchString(s) {
		v = value{word: s, kind: word}
		if !recordKeys[s] {
			p.found(s, 0)
		}
	}
	p.push(v)
	return err
}

// record tells of a tensor whose record has just been put together.
func (p *pickle) record() {
	l := p.last
	if l[0].word == "relative_path" && l[1].kind == word && !recordKeys[l[1].word] && l[2].word == "offset" && l[3].kind == number && l[4].word == "length" && l[5].kind == number {
		p.found(l[1].word, l[3].number+l[5].number)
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

// others reads an instruction that pushes nothing of interest.
func (p *pickle) others(op byte) error {
	is := func(class string) bool { return strings.IndexByte(class, op) >= 0 }
	if is(uses) {
		return nil
	}
	p.push(value{})
	var n uint64
	var err error
	switch {
	case is(makes):
		return nil
	case is(bytes1):
		n, err = p.take(1)
	case is(bytes4):
		n, err = p.take(4)
	case is(bytes8):
		n, err = p.take(8)
	case is(lines):
		return p.line()
	case is(twoLines):
		return errors.Join(p.line(), p.line())
	case is(extensions):
		return p.skip(uint64(op - 0x81))
	case op == 0x84:
		return p.skip(4)
	case op == 'G':
		return p.skip(8)
	default:
		return ErrUnknown
	}
	if err != nil {
		return err
	}
	return p.skip(n)
}

// step reads one instruction; stop is true at the last one.
func (p *pickle) step() (stop bool, err error) {
	op, err := p.take(1)
	if err != nil {
		return false, err
	}
	var n uint64
	switch byte(op) {
	case '.':
		return true, nil
	case 0x80, 0x95: // protocol, frame
		_, err = p.take(operandBytes[op])
	case 0x94: // remember what was pushed
		p.remember(p.next)
	case 'q', 'r':
		n, err = p.take(operandBytes[op])
		p.remember(n)
	case 'h', 'j':
		n, err = p.take(operandBytes[op])
		p.push(p.memory[n])
	case 0x8c, 'X', 0x8d:
		if n, err = p.take(operandBytes[op]); err == nil {
			err = p.text(n)
		}
	case 'K', 'M', 'J':
		n, err = p.take(operandBytes[op])
		p.push(value{number: n, kind: number})
	case 0x8a: // an integer of any length
		err = p.long()
	case 'u':
		p.record()
	default:
		err = p.others(byte(op))
	}
	return false, err
}

// remember keeps what was pushed last, if it matters, under a number.
func (p *pickle) remember(n uint64) {
	if v := p.last[5]; v.kind == word {
		p.memory[n] = v
	} else {
		delete(p.memory, n)
	}
	p.next = n + 1
}

func (p *pickle) long() error {
	n, err := p.take(1)
	if err != nil {
		return err
	}
	if n > 8 {
		p.push(value{})
		return p.skip(n)
	}
	v, err := p.take(int(n))
	p.push(value{number: v, kind: number})
	return err
}
