package slurmimport

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ReadUsage reads the output of "sshare -a -P". scale is the price of one unit of RawUsage, in thousandths.
// It adds up a user's associations in several partitions.
func ReadUsage(text string, scale float64) ([]*apiv1.Usage, error) {
	var all []*apiv1.Usage
	places := map[[2]string]*apiv1.Usage{}
	account, user, usage := -1, -1, -1
	for i, line := range strings.Split(text, "\n") {
		fields := strings.Split(line, "|")
		if min(account, user, usage) < 0 {
			fields = strings.Split(strings.ToLower(line), "|")
			account, user, usage = slices.Index(fields, "account"), slices.Index(fields, "user"), slices.Index(fields, "rawusage")
			continue
		}
		if len(fields) <= max(account, user, usage) || strings.TrimSpace(fields[user]) == "" { // An account has the sum of its users.
			continue
		}
		raw, err := strconv.ParseFloat(fields[usage], 64)
		billed := raw * scale
		if err != nil || !(billed >= 0 && billed < math.MaxInt64) {
			return nil, fmt.Errorf("line %d: the RawUsage %.40q is no number, or too large for --scale", i+1, fields[usage])
		}
		key := [2]string{strings.TrimSpace(fields[account]), strings.TrimSpace(fields[user])}
		if places[key] == nil {
			places[key] = &apiv1.Usage{Account: key[0], User: key[1]}
			all = append(all, places[key])
		}
		places[key].Billed += uint64(billed)
	}
	if all == nil {
		return nil, errors.New("it has no user with the columns Account, User and RawUsage; export it with: sshare -a -P")
	}
	return all, nil
}

// reservationKey begins a KEY=VALUE. A comment may have blanks, so a value ends only at the next key.
var reservationKey = lazyregexp.New(`(?:^|\s)([A-Z][A-Za-z]+)=`)

// describedKeys say what Slurm has made of a reservation, or repeat another key.
var describedKeys = []string{"Duration", "State", "TRES", "NodeName", "CoreIDs"}

// ReadReservations turns the output of "scontrol show reservation" into the arguments of one "scontrol create reservation" for each.
func ReadReservations(text string) ([][]string, error) {
	records := regexp.MustCompile(`(?m)^\s*ReservationName=`).Split(text, -1)
	if len(records) == 1 && !strings.Contains(text, "No reservations") {
		return nil, errors.New("it has no ReservationName=; export it with: scontrol show reservation")
	}
	var all [][]string
	for _, record := range records[1:] {
		all = append(all, readReservation("ReservationName="+record))
	}
	return all, nil
}

// readReservation leaves the choice of nodes to Muster unless they were named, as it was left to Slurm.
func readReservation(record string) (words []string) {
	dropped := slices.Clone(describedKeys)
	switch namesNodes := strings.Contains(record, "SPEC_NODES") || strings.Contains(record, "ALL_NODES") || strings.Contains(record, "MAINT"); {
	case strings.Contains(record, "PART_NODES"):
		dropped = append(dropped, "NodeCnt", "Nodes")
		words = append(words, "Nodes=ALL")
	case namesNodes:
		dropped = append(dropped, "NodeCnt")
	default:
		dropped = append(dropped, "Nodes")
	}
	if !strings.Contains(record, "CoreIDs=") { // It has whole nodes.
		dropped = append(dropped, "CoreCnt")
	}
	keys := reservationKey.FindAllStringSubmatchIndex(record, -1)
	for i, at := range keys {
		end := len(record)
		if i+1 < len(keys) {
			end = keys[i+1][0]
		}
		key, text := record[at[2]:at[3]], strings.TrimSpace(record[at[1]:end])
		if key == "Flags" {
			text = strings.Join(slices.DeleteFunc(strings.Split(text, ","), func(flag string) bool { return flag == "ALL_NODES" }), ",")
		}
		if !slices.Contains(dropped, key) && !slices.Contains([]string{"", "(null)", "n/a"}, text) && key+"="+text != "NodeCnt=0" {
			words = append(words, key+"="+text)
		}
	}
	return words
}
