package tensors

import (
	"io"
	"slices"
)

// windowBytes is how much is read of a tensor. NaN spreads over a whole tensor within a step or two.
const windowBytes = 4 << 10

// floatType is a binary floating-point format. The zero value stands for all types that are not sampled, such as quantised ones.
type floatType struct{ bytes, exponentBits int64 }

var (
	half, brain    = floatType{2, 5}, floatType{2, 8}
	single, double = floatType{4, 8}, floatType{8, 11}
)

// floatTypes has the types by their names in safetensors, PyTorch, Zarr 2 and Zarr 3.
var floatTypes = map[string]floatType{
	"F16": half, "HalfStorage": half, "<f2": half, "float16": half,
	"BF16": brain, "BFloat16Storage": brain, "bfloat16": brain,
	"F32": single, "FloatStorage": single, "<f4": single, "float32": single,
	"F64": double, "DoubleStorage": double, "<f8": double, "float64": double,
}

// window has some consecutive values of a tensor. The zero value has none.
type window struct {
	floatType
	data []byte
}

// readMiddle returns the values in the middle of a tensor, because padding is at the ends.
func readMiddle(values *io.SectionReader, t floatType) (window, error) {
	length := min(values.Size(), windowBytes)
	data, err := readAt(values, (values.Size()-length)/2/t.bytes*t.bytes, length)
	return window{t, data}, err
}

// judge says what a window that has values shows.
//
// Quantised weights may be packed into a floating-point type, and padding may be uninitialised. Some of such arbitrary bits read as NaN,
// but more of them read as huge or subnormal numbers. Minus infinity is ordinary: masks have it, also under names such as attn.bias.
func (w window) judge() Verdict {
	const hugeExponent = 13 // 8,192 and more
	fractionBits, maxExponent := 8*w.bytes-1-w.exponentBits, uint64(1)<<w.exponentBits-1
	var nans, infinite, implausible int
	for value := range slices.Chunk(w.data, int(w.bytes)) {
		bits := littleEndian(value)
		exponent, fraction := bits>>fractionBits&maxExponent, bits&(1<<fractionBits-1)
		isPositive := bits>>(8*w.bytes-1) == 0
		isSubnormal := exponent == 0 && fraction != 0
		switch {
		case exponent == maxExponent && fraction != 0:
			nans++
		case exponent == maxExponent && isPositive:
			infinite++
		case exponent >= maxExponent/2+hugeExponent, isSubnormal && w.floatType != half:
			implausible++
		}
	}
	switch {
	case nans > 4*implausible:
		return NaN
	case nans+infinite > 0:
		return Unknown
	}
	return Finite
}
