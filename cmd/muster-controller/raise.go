package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/replica"
)

// raiseLevel is the verb "raise-level".
func raiseLevel(o *options, stdout io.Writer) error {
	survivor, err := replica.ReadSurvivor(o.dir)
	if err != nil {
		return err
	}
	from, address := survivor.Level(), cmp.Or(survivor.Member().ApiAddress, "HOST:PORT")
	if from >= level.Min {
		_, err := fmt.Fprintf(stdout, "the state in %s is at feature level %d; nothing was changed\n", o.dir, from)
		return err
	}
	warnings := clusterconfig.RaiseWarnings(survivor.Machine.Publish(), level.Min)
	aside, err := survivor.Raise(o.dir, o.otherLogs)
	if errors.Is(err, replica.ErrTooFewLogs) {
		return fmt.Errorf("%w. This log ends at %s=%v (ID=TERM:INDEX). Run this command on each stopped controller. On the one with "+
			"the highest term, and then the highest index, repeat it with the others' ends in --others", err, survivor.ID, survivor.Last)
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(stdout, "raised the feature level from %d to %d; the old files are in %s\n", from, level.Min, aside)
	for _, warning := range warnings {
		fmt.Fprintln(stdout, "warning:", warning)
	}
	if len(survivor.Servers) > 1 {
		fmt.Fprintf(stdout, "start this controller; before you start any other, run there: muster-controller rejoin --dir DIR --join %s\n",
			address)
	}
	return nil
}

func parseLogPositions(words []string) (map[string]replica.LogPosition, error) {
	positions := map[string]replica.LogPosition{}
	for _, word := range words {
		id, end, _ := strings.Cut(word, "=")
		var p replica.LogPosition
		if _, err := fmt.Sscanf(end, "%d:%d", &p.Term, &p.Index); err != nil || p.String() != end {
			return nil, fmt.Errorf("%q is not ID=TERM:INDEX; copy what this command prints on the other controllers", word)
		}
		positions[id] = p
	}
	return positions, nil
}
