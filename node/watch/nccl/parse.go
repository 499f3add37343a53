package nccl

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"regexp"
	"strconv"
	"strings"
)

// maxEntries bounds the memory for a list in an answer, which a job could fill with empty elements.
const maxEntries = 1 << 18

var errTooLong = errors.New("NCCL's answer lists too many ranks")

// counts has the operations whose counts NCCL keeps. Sends and receives are not among them.
type counts struct{ Broadcast, Reduce, AllGather, ReduceScatter, AllReduce uint64 }

type jsonRank struct {
	Rank   uint32 `json:"rank"`
	Host   string `json:"host"`
	PID    int    `json:"pid"`
	Counts counts `json:"collective_counts"`
	Status struct {
		IsUnresponsive bool `json:"unresponsive"`
		IsDead         bool `json:"considered_dead"`
	} `json:"status"`
}

func (r jsonRank) toMember() member {
	c := r.Counts
	launched := c.Broadcast + c.Reduce + c.AllGather + c.ReduceScatter + c.AllReduce
	return member{process: process{r.Host, r.PID}, rank: r.Rank, launched: launched}
}

func parseJSON(answer io.Reader) (Status, error) {
	data, err := io.ReadAll(answer)
	if err != nil {
		return Status{}, err
	}
	// Every element of a list follows a comma, and a real rank has over a dozen.
	if bytes.Count(data, []byte(",")) > 4*maxEntries {
		return Status{}, errTooLong
	}
	var document struct {
		Communicators []struct {
			Ranks   []jsonRank `json:"ranks"`
			Missing []jsonRank `json:"missing_ranks"`
		} `json:"communicators"`
	}
	if err := json.Unmarshal(data, &document); err != nil {
		return Status{}, err
	}
	var status Status
	for _, listed := range document.Communicators {
		var c communicator
		for _, rank := range listed.Ranks {
			m := rank.toMember()
			c.members = append(c.members, m)
			c.highest = max(c.highest, m.launched)
		}
		for _, rank := range listed.Missing {
			if rank.Status.IsUnresponsive || rank.Status.IsDead { // The others have left the communicator.
				m := rank.toMember()
				m.isSilent = true
				c.members = append(c.members, m)
			}
		}
		status.communicators = append(status.communicators, c)
	}
	return status, nil
}

// parseText reads the report for people. That has counts only where they differ, and names only the ranks of a minority.
func parseText(answer io.Reader) (Status, error) {
	countPattern := regexp.MustCompile(`launched (?:up to operation (\d+)|any operations)`)
	rankPattern := regexp.MustCompile(`^ +Rank (\d+) .* process (\d+) on node (\S+)`)
	var status Status
	// section is nil outside the lists of counts and of silent ranks. next has what its heading says of the next rank.
	var section *communicator
	var next member
	lines := bufio.NewScanner(answer)
	for number := 0; lines.Scan(); number++ {
		line := lines.Text()
		listsSilent := strings.Contains(line, "Missing communicator data")
		switch {
		case number > maxEntries:
			return Status{}, errTooLong
		case listsSilent || strings.HasSuffix(line, "operation counts"):
			status.communicators = append(status.communicators, communicator{})
			section, next = &status.communicators[len(status.communicators)-1], member{isSilent: listsSilent}
		case !strings.HasPrefix(line, " "):
			section = nil
		}
		if section == nil {
			continue
		}
		if match := countPattern.FindStringSubmatch(line); match != nil {
			next.launched = parseNumber(match[1])
			section.highest = max(section.highest, next.launched)
		}
		if match := rankPattern.FindStringSubmatch(line); match != nil {
			next.rank, next.process = uint32(parseNumber(match[1])), process{match[3], int(parseNumber(match[2]))}
			section.members = append(section.members, next)
		}
	}
	return status, lines.Err()
}

func parseNumber(digits string) uint64 {
	n, _ := strconv.ParseUint(digits, 10, 64) // No digits stand for 0.
	return n
}
