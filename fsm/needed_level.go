package fsm

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// commandsField is the number of Batch.commands.
const commandsField = 1

// examine returns the feature level that each command of a batch needs, and an error if the batch has anything that this program
// does not know. entry is the batch's encoding. Reading that gives the same answers as walking the batch by reflection, which
// makes every controller take about 30 % longer to apply a submission (BenchmarkSubmit).
func (m *Machine) examine(batch *logv1.Batch, entry []byte) (needs []uint32, err error) {
	if needs, plain := levelsOfEncoded(m.ladder, entry); plain {
		return needs, nil
	}
	for _, cmd := range batch.Commands {
		needs = append(needs, m.ladder.Of(cmd))
	}
	return needs, clean(batch)
}

func levelsOfEncoded(ladder *level.Ladder, entry []byte) (needs []uint32, plain bool) {
	for len(entry) > 0 {
		number, wire, tagSize := protowire.ConsumeTag(entry)
		if number != commandsField || wire != protowire.BytesType {
			return nil, false
		}
		command, size := protowire.ConsumeBytes(entry[tagSize:])
		need, plain := ladder.OfEncoded(command)
		if size < 0 || !plain {
			return nil, false
		}
		needs = append(needs, need)
		entry = entry[tagSize+size:]
	}
	return needs, true
}

// neededLevel is level.Current().Of. A submission has so many optional fields that encoding it is faster than asking for each.
func neededLevel(cmd *logv1.Command) uint32 {
	if cmd.GetSubmitJobs() != nil {
		encoded, err := proto.Marshal(cmd)
		if need, plain := level.Current().OfEncoded(encoded); err == nil && plain {
			return need
		}
	}
	return level.Current().Of(cmd)
}
