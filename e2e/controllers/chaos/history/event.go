package history

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// EventKind is what a rank logs.
type EventKind string

// The kinds of events.
const (
	// Started is a rank's first line. Its step is the one that the rank resumed from, or 0. If it has a part of a local checkpoint, its
	// listing is the rank, attempt and step that saved the part.
	Started EventKind = "started"
	// Unreadable follows Started if the checkpoint to resume from is missing or does not hold its step.
	Unreadable EventKind = "unreadable"
	Heartbeat  EventKind = "heartbeat"
	// Saved is logged after the last byte of a checkpoint.
	Saved EventKind = "saved"
	// Listed has the steps in the checkpoint directory. It is logged whenever they change.
	Listed EventKind = "listed"
	// TornAside, WholeAside and InPlace follow Started in this order, if the program picks its own checkpoint. They list
	// the steps of the torn and the whole saves that are set aside, and of the whole ones in the checkpoint directory.
	TornAside  EventKind = "torn-aside"
	WholeAside EventKind = "whole-aside"
	InPlace    EventKind = "in-place"
	// Finished is the last line of a rank that succeeds.
	Finished EventKind = "finished"
	// Failed is the last line of a rank that fails by itself.
	Failed EventKind = "failed"
)

// Event is one line of a rank's log.
type Event struct {
	Time          time.Time
	JobID         uint32
	Attempt, Rank int
	Node          string
	Kind          EventKind
	Step          int
	Listing       []int `json:",omitempty"`
}

// eventFields is the number of fields before a listing.
const eventFields = 7

// ParseLog reads lines of the form "MICROSECONDS JOB ATTEMPT RANK NODE KIND STEP [STEP...]". It ignores an unfinished last line.
func ParseLog(text string) ([]Event, error) {
	var events []Event
	for line := range strings.Lines(text) {
		if !strings.HasSuffix(line, "\n") {
			break
		}
		event, err := parseEvent(line)
		if err != nil {
			return events, fmt.Errorf("line %q: %w", line, err)
		}
		events = append(events, event)
	}
	return events, nil
}

func parseEvent(line string) (Event, error) {
	var e Event
	var microseconds int64
	if _, err := fmt.Sscan(line, &microseconds, &e.JobID, &e.Attempt, &e.Rank, &e.Node, &e.Kind, &e.Step); err != nil {
		return e, err
	}
	e.Time = time.UnixMicro(microseconds)
	for _, field := range strings.Fields(line)[eventFields:] {
		step, err := strconv.Atoi(field)
		if err != nil {
			return e, err
		}
		e.Listing = append(e.Listing, step)
	}
	return e, nil
}
