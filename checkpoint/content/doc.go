// Package content tells from a few bytes of a file whether it is whole, for the kinds of files of which checkpoints consist: archives of
// torch.save, safetensors, and Python's pickles.
//
// Pickles are programs. They are never run here, only searched for words and numbers, and for their end. What is read has a bound, whatever the
// file says about itself.
//
// Called by checkpoint/layout, which knows what the files mean. Pure: it reads through io's interfaces.
//
// It is not meant for other programs.
package content

import "errors"

// Torn says why a file is not whole: "its end is missing".
type Torn string

func (t Torn) Error() string { return string(t) }

const cutOff = Torn("it is truncated")

// ErrUnknown says that a file is of another kind or too large, so that nothing can be told.
var ErrUnknown = errors.New("its completeness cannot be determined")
