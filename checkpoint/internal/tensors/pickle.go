package tensors

import (
	"bufio"
	"cmp"
	"io"
	"iter"
	"slices"
	"strings"
)

// maxInstructions bounds the memory that a pickle takes to about 100 MB. A tensor needs some 35.
const maxInstructions = 1 << 20

// object is a container or an instance in a pickle. Every other value is a string, an int64, or nil if it is of no interest.
// A class or function is the string of its name, without the module.
type object struct {
	// maker names the class or function that would be called with the items.
	maker string
	items []any
	// pairs has the keys and values of a dictionary in turn.
	pairs []any
	// state has the attributes of an instance.
	state any
}

// asObject returns an empty object for any other value.
func asObject(value any) *object {
	if o, isObject := value.(*object); isObject {
		return o
	}
	return &object{}
}

// as returns the zero value for a value of another type.
func as[T string | int64](value any) T {
	typed, _ := value.(T)
	return typed
}

func (o *object) item(i int) any {
	if i >= len(o.items) {
		return nil
	}
	return o.items[i]
}

func (o *object) entries() iter.Seq2[any, any] {
	return func(yield func(any, any) bool) {
		for i := 0; i+1 < len(o.pairs); i += 2 {
			if !yield(o.pairs[i], o.pairs[i+1]) {
				return
			}
		}
	}
}

// get returns a member of a record, which is a small dictionary or an instance; nil if it has none.
func (o *object) get(name string) any {
	const maxMembers = 256
	for _, pairs := range [][]any{o.pairs, asObject(o.state).pairs} {
		for i := 0; i+1 < min(len(pairs), 2*maxMembers); i += 2 {
			if pairs[i] == name {
				return pairs[i+1]
			}
		}
	}
	return nil
}

// parser reads the binary protocols 2 to 5, which Python's Lib/pickletools.py describes. After an error its methods return zero values.
type parser struct {
	file  *io.SectionReader
	r     *bufio.Reader
	stack []any
	marks []int
	memo  map[int64]any
	err   error
}

// operandBytes is the size of the number that follows an instruction.
var operandBytes = [256]int64{
	0x80: 1, 0x95: 8, 'q': 1, 'r': 4, 'h': 1, 'j': 4, 'K': 1, 'M': 2, 'J': 4, 0x8a: 1, 'G': 8,
	0x8c: 1, 'X': 4, 0x8d: 8, 'U': 1, 'T': 4, 'C': 1, 'B': 4, 0x8e: 8, 0x96: 8, 0x8b: 4,
}

func parsePickle(file *io.SectionReader) (*object, error) {
	p := &parser{file: file, r: bufio.NewReaderSize(file, int(min(file.Size(), 32<<10))), memo: map[int64]any{}}
	for i := 0; i < maxInstructions && p.err == nil; i++ {
		op := byte(p.readNumber(1))
		if op == '.' {
			root := asObject(p.top())
			return root, p.err
		}
		p.apply(op, p.readNumber(operandBytes[op]))
	}
	return nil, cmp.Or(p.err, errBudget)
}

func (p *parser) apply(op byte, operand int64) {
	switch op {
	case 0x80, 0x95: // PROTO, FRAME
	case 'N', 0x88, 0x89, 'G': // NONE, NEWTRUE, NEWFALSE, BINFLOAT
		p.push(nil)
	case 'K', 'M': // BININT1, BININT2
		p.push(operand)
	case 'J': // BININT
		p.push(int64(int32(operand)))
	case 0x8a: // LONG1
		p.push(decodeLong(p.readBytes(operand)))
	case 0x8c, 'X', 0x8d, 'U', 'T', 'C', 'B', 0x8e, 0x96, 0x8b: // strings, bytes and LONG4
		p.push(string(p.readBytes(operand)))
	case 'c': // GLOBAL
		p.readLine()
		p.push(p.readLine())
	case 0x93: // STACK_GLOBAL
		p.push(p.pop(2)[1])
	case 'q', 'r': // BINPUT, LONG_BINPUT
		p.memo[operand] = p.top()
	case 0x94: // MEMOIZE
		p.memo[int64(len(p.memo))] = p.top()
	case 'h', 'j': // BINGET, LONG_BINGET
		p.push(p.memo[operand])
	case '(': // MARK
		p.marks = append(p.marks, len(p.stack))
	case '0': // POP
		p.pop(1)
	case '1': // POP_MARK
		p.popToMark()
	case ')', ']', '}', 0x8f: // an empty tuple, list, dictionary or set
		p.push(&object{})
	case 0x85, 0x86, 0x87: // TUPLE1 to TUPLE3
		p.push(&object{items: p.pop(int(op - 0x84))})
	case 't', 0x91: // TUPLE, FROZENSET
		p.push(&object{items: p.popToMark()})
	case 'a': // APPEND
		p.extend(p.pop(1), nil)
	case 'e', 0x90: // APPENDS, ADDITEMS
		p.extend(p.popToMark(), nil)
	case 's': // SETITEM
		p.extend(nil, p.pop(2))
	case 'u': // SETITEMS
		p.extend(nil, p.popToMark())
	case 'R', 0x81: // REDUCE, NEWOBJ
		p.pushCall(p.pop(2))
	case 0x92: // NEWOBJ_EX
		p.pushCall(p.pop(3))
	case 'b': // BUILD
		state := p.pop(1)[0]
		asObject(p.top()).state = state
	case 'Q': // BINPERSID: the id stands for what it names.
	default:
		p.fail(errMalformed)
	}
}

func (p *parser) fail(err error) { p.err = cmp.Or(p.err, err) }

func (p *parser) push(value any) { p.stack = append(p.stack, value) }

func (p *parser) pushCall(call []any) {
	const maxArguments = 8 // Many calls can share one long tuple.
	arguments := asObject(call[1]).items
	p.push(&object{maker: as[string](call[0]), items: slices.Clip(arguments[:min(len(arguments), maxArguments)])})
}

func (p *parser) extend(items, pairs []any) {
	o := asObject(p.top())
	o.items, o.pairs = append(o.items, items...), append(o.pairs, pairs...)
}

func (p *parser) top() any {
	if len(p.stack) == 0 {
		p.fail(errMalformed)
		return nil
	}
	return p.stack[len(p.stack)-1]
}

func (p *parser) pop(n int) []any {
	values, rest := make([]any, n), len(p.stack)-n
	if rest < 0 {
		p.fail(errMalformed)
		return values
	}
	copy(values, p.stack[rest:])
	p.stack = p.stack[:rest]
	return values
}

func (p *parser) popToMark() []any {
	last := len(p.marks) - 1
	if last < 0 || p.marks[last] > len(p.stack) {
		p.fail(errMalformed)
		return nil
	}
	values := p.pop(len(p.stack) - p.marks[last])
	p.marks = p.marks[:last]
	return values
}

func (p *parser) readNumber(bytes int64) int64 { return int64(littleEndian(p.readBytes(bytes))) }

// readBytes skips what is too long for a name, such as a NumPy array.
func (p *parser) readBytes(n int64) (data []byte) {
	var err error
	switch buffered := int64(p.r.Buffered()); {
	case n < 0 || n > p.file.Size():
		err = errMalformed
	case n <= maxName:
		data = make([]byte, n)
		_, err = io.ReadFull(p.r, data)
	case n <= buffered:
		_, err = p.r.Discard(int(n))
	default:
		_, err = p.file.Seek(n-buffered, io.SeekCurrent)
		p.r.Reset(p.file)
	}
	p.fail(err)
	return data
}

func (p *parser) readLine() string {
	line, err := p.r.ReadSlice('\n')
	p.fail(err)
	return strings.TrimSuffix(string(line), "\n")
}

// decodeLong returns nil for a number that is negative or too large.
func decodeLong(data []byte) any {
	if len(data) == 0 || len(data) > 8 || data[len(data)-1] >= 0x80 {
		return nil
	}
	return int64(littleEndian(data))
}
