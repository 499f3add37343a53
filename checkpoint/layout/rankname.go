package layout

import (
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// A file with a rank in its name may be one of several, one for each process, and then says nothing about the others.

// rankName finds "rank" and its number in a name. The first group is "lora" where the number is an adapter's size.
var rankName = lazyregexp.New(`(?i)(?:^|[-_.])(lora[-_.])?rank[-_=]?(\d+)`)

// processRank returns the number of the process that a name tells, or "".
func processRank(name string) string {
	for _, match := range rankName.FindAllStringSubmatch(name, -1) {
		if match[1] == "" {
			return match[2]
		}
	}
	return ""
}

// checkRankName doubts a file that is named after a rank, unless no other rank saves.
func (c *candidate) checkRankName() *doubt {
	rank := processRank(c.name)
	if rank == "" || c.isOnlySavingRank(rank) {
		return nil
	}
	return c.unconfirmed("it is one rank's file, so others may be missing")
}

// isOnlySavingRank reports whether the directory shows no other rank, although the job has one process or rank 0 has saved repeatedly.
func (c *candidate) isOnlySavingRank(rank string) bool {
	names := c.parent.rankNames()
	isRanksOwnDirectory := processRank(c.parent.name) != ""
	if isRanksOwnDirectory || len(names.ranks) > 1 {
		return false
	}
	if c.look.o.Ranks == 1 || c.look.o.LikelyRanks == 1 {
		return true
	}
	isFirstRank := strings.Trim(rank, "0") == ""
	return isFirstRank && names.saves[numberInName.ReplaceAllString(c.name, "0")] > 1
}

// rankNames summarizes the entries of a directory that are named after a rank.
type rankNames struct {
	ranks map[string]bool
	// saves counts the entries whose names differ only in their numbers.
	saves map[string]int
}

// rankNames parses the names once for all candidates.
func (d *dir) rankNames() *rankNames {
	if d.ranked != nil {
		return d.ranked
	}
	d.ranked = &rankNames{ranks: map[string]bool{}, saves: map[string]int{}}
	for _, e := range d.entries {
		if rank := processRank(e.name); rank != "" {
			d.ranked.ranks[rank] = true
			d.ranked.saves[numberInName.ReplaceAllString(e.name, "0")]++
		}
	}
	return d.ranked
}
