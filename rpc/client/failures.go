package client

import (
	"errors"
	"strings"

	"github.com/muster-hpc/muster/rpc/errdetail"
)

var errSilent = errors.New("no answer")

// failures describes how a call failed at each controller. Controllers that failed alike share one message.
type failures struct {
	messages  []string
	addresses map[string][]string // by message
	// hasRefusal is set if a controller itself has answered.
	hasRefusal bool
}

func (f *failures) add(address string, err error) {
	if f.addresses == nil {
		f.addresses = map[string][]string{}
	}
	message := errdetail.Sentence(err)
	if f.addresses[message] == nil {
		f.messages = append(f.messages, message)
	}
	f.addresses[message] = append(f.addresses[message], address)
	f.hasRefusal = f.hasRefusal || errdetail.Of(err) != nil
}

func (f *failures) String() string {
	var parts []string
	for _, message := range f.messages {
		parts = append(parts, strings.Join(f.addresses[message], ", ")+": "+message)
	}
	return strings.Join(parts, "; ")
}
