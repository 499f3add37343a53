package tensors

import (
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// role is what a tensor is for, as far as its name tells. A name is the keys that lead to the tensor, joined by dots.
type role int

const (
	// optimizerState is sampled apart from the parameters, because most of those may be frozen.
	optimizerState role = iota
	parameter
	// unclear may be a parameter with an unusual name, or something in which NaN is ordinary.
	unclear
	ignored
)

// maxName bounds the part of a name that is looked at, in bytes.
const maxName = 256

var (
	// recordName is a record about the training, whatever its members are called.
	recordName = anyWord(`metric|callback|loop|loss|losses|criterion|history|stat|grad|gradient|observer|replay`)
	// bufferName is no weight, unless the word only names a layer, as in mask_decoder.weight.
	bufferName = anyWord(`mask|best|score|acc|accuracy|val|eval|cache|running|scale|amax|absmax|quant|rng|step|freq`)

	optimizerName = lazyregexp.New(`(^|\.)(exp_avg\w*|momentum_buffer|square_avg|opt_state\.(.*\.)?(mu|nu|trace))(\.|$)`)
	parameterName = lazyregexp.New(
		`(^|\.)(weight|bias|kernel|in_proj_weight|weight_(orig|[gv]|[ih]h_l\d+))(\.value|\._local_tensor)?$`)
	// masterName is a rank's share of DeepSpeed's master weights. Only these show a NaN on another rank than the first.
	masterName = lazyregexp.New(`(^|\.)(single_partition_of_fp32_groups|fp32_flat_groups)(\.\d+)?$`)
)

func anyWord(words string) *lazyregexp.Regexp {
	return lazyregexp.New(`(?i)(^|[^a-z])(` + words + `)s?([^a-z=]|$)`) // A checkpoint may be named val_loss=0.1.ckpt.
}

func roleOf(name string) role {
	name = name[:min(len(name), maxName)]
	switch {
	case recordName.MatchString(name):
		return ignored
	case optimizerName.MatchString(name):
		return optimizerState
	case parameterName.MatchString(name), masterName.MatchString(name):
		return parameter
	case bufferName.MatchString(name):
		return ignored
	case strings.Contains(name, ".params."): // JAX has no convention for the names below it.
		return parameter
	}
	return unclear
}
