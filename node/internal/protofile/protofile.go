package protofile

import (
	"fmt"
	"os"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

const mode = 0o600

// Read decodes a file. The error matches fs.ErrNotExist if there is none.
func Read(path string, into proto.Message) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return proto.Unmarshal(data, into)
}

// Write replaces a file. The result survives a kill of the agent, but not necessarily a crash of the machine.
func Write(path string, message proto.Message) error {
	data, err := proto.Marshal(message)
	if err != nil {
		return fmt.Errorf("encode %s: %w", path, err)
	}
	return atomicfile.Write(path, data, mode)
}

// WriteDurable replaces a file so that the result also survives a crash of the machine.
func WriteDurable(path string, message proto.Message) error {
	data, err := proto.Marshal(message)
	if err != nil {
		return fmt.Errorf("encode %s: %w", path, err)
	}
	return atomicfile.WriteDurable(path, data, mode)
}
