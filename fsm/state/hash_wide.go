package state

import (
	"slices"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// wideNodes is the number of nodes from which a record's fields cost more to encode again than to remember.
const wideNodes = 64

// wideHasher hashes attempts and steps as hasher does. Each node's report changes such a record, so one of n nodes is hashed up to n
// times. wideHasher therefore remembers the encodings of the fields that have a message for each node and that a report leaves as they
// are or extends.
type wideHasher struct {
	*hasher
	attemptPlacement, stepPlacement fieldCache[*apiv1.Placement]
	attemptPrepared, stepPrepared   fieldCache[*apiv1.PreparedNode]
	kept                            fieldCache[*apiv1.Leftover]
}

func (h *wideHasher) attempt(a *apiv1.Attempt) uint64 {
	if len(a.Prepared) < wideNodes {
		return h.hasher.attempt(a)
	}
	placement := h.attemptPlacement.encode(h.hasher, []*apiv1.Placement{a.Placement},
		func(one []*apiv1.Placement) proto.Message { return &apiv1.Attempt{Placement: one[0]} })
	prepared := h.attemptPrepared.encode(h.hasher, a.Prepared,
		func(list []*apiv1.PreparedNode) proto.Message { return &apiv1.Attempt{Prepared: list} })
	kept := h.kept.encode(h.hasher, a.Kept,
		func(list []*apiv1.Leftover) proto.Message { return &apiv1.Attempt{Kept: list} })
	rest := CopyAttempt(a)
	rest.Placement, rest.Prepared, rest.Kept = nil, nil, nil
	return sumWithFields(h.encode(tagAttempt, rest), placement, prepared, kept)
}

func (h *wideHasher) step(s *apiv1.Step) uint64 {
	if len(s.Prepared) < wideNodes {
		return h.hasher.step(s)
	}
	placement := h.stepPlacement.encode(h.hasher, []*apiv1.Placement{s.Placement},
		func(one []*apiv1.Placement) proto.Message { return &apiv1.Step{Placement: one[0]} })
	prepared := h.stepPrepared.encode(h.hasher, s.Prepared,
		func(list []*apiv1.PreparedNode) proto.Message { return &apiv1.Step{Prepared: list} })
	rest := CopyStep(s)
	rest.Placement, rest.Prepared = nil, nil
	return sumWithFields(h.encode(tagStep, rest), placement, prepared)
}

// fieldCache is the encoding of the messages that one field had last. A message in the state never changes, so its address stands for
// its contents.
type fieldCache[M comparable] struct {
	messages  []M
	encoded   []byte
	omitsText bool
}

// encode returns the field's encoding, which is valid until the next call. record makes a record that has only this field.
func (c *fieldCache[M]) encode(h *hasher, messages []M, record func([]M) proto.Message) []byte {
	known := len(c.messages)
	isExtension := known <= len(messages) && slices.Equal(c.messages, messages[:known]) && c.omitsText == h.omitText
	if !isExtension {
		known, c.encoded = 0, c.encoded[:0]
	}
	if known < len(messages) {
		c.encoded = append(c.encoded, h.encode(0, record(messages[known:]))[1:]...)
	}
	c.messages, c.omitsText = messages, h.omitText
	return c.encoded
}

// sumWithFields hashes a tagged encoding as if it had more fields, each in the place that its number gives it. They are in ascending
// order, and may be empty.
func sumWithFields(tagged []byte, fields ...[]byte) uint64 {
	var digest xxhash.Digest
	digest.Reset()
	written, next := 0, 1 // the first field follows the tag
	for _, field := range fields {
		if len(field) == 0 {
			continue
		}
		inserted, _, _ := protowire.ConsumeTag(field)
		for next < len(tagged) {
			number, _, size := protowire.ConsumeField(tagged[next:])
			if number > inserted {
				break
			}
			next += size
		}
		_, _ = digest.Write(tagged[written:next]) // It never fails.
		_, _ = digest.Write(field)
		written = next
	}
	_, _ = digest.Write(tagged[written:])
	return digest.Sum64()
}
