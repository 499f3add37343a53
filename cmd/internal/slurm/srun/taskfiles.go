package srun

import (
	"fmt"
	"io"
	"os"

	"github.com/muster-hpc/muster/cmd/internal/job/launch"
	"github.com/muster-hpc/muster/proto/filepattern"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// outputFiles opens the files of --output and --error, each path once.
type outputFiles struct {
	files  *files
	mode   int
	byPath map[string]*os.File
}

func (o *outputFiles) open(stream, path string) (io.Writer, error) {
	if o.byPath[path] == nil {
		file, err := createOutput(path, o.mode)
		if err != nil {
			return nil, fmt.Errorf("Could not open %s file: %w", stream, err)
		}
		o.byPath[path] = file
		o.files.open = append(o.files.open, file)
	}
	return o.byPath[path], nil
}

// openForEachTask returns the file of each rank that has a pattern. Nodes write such files themselves, unless srun has to label
// the lines or to sort them by part.
func (o *outputFiles) openForEachTask(stream string, patternOf func(rank uint32) string, names filepattern.Values, shares []*apiv1.NodeShare) (map[uint32]io.Writer, error) {
	byRank := make(map[uint32]io.Writer)
	for index, node := range launch.RanksByNode(shares) {
		for _, rank := range node.Ranks {
			pattern := patternOf(rank)
			if pattern == "" {
				continue
			}
			names.Task = &filepattern.Task{Node: node.Name, NodeIndex: uint32(index), Rank: rank}
			file, err := o.open(stream, names.Expand(pattern))
			if err != nil {
				return nil, err
			}
			byRank[rank] = file
		}
	}
	return byRank, nil
}

// ofTask is launch.Options.TaskOutput.
func (f *files) ofTask(rank uint32, isStderr bool) io.Writer {
	if isStderr {
		return f.taskStderr[rank]
	}
	return f.taskStdout[rank]
}
