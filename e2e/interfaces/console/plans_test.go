//go:build integration

package console

import (
	"testing"
	"time"
)

func TestReservationsPlannedStartsAndUsageOfARealCluster(t *testing.T) {
	c := startCluster(t, "--controllers", "1", "--nodes", "2")
	b := openBrowser(t)
	b.logIn(loginLink(c))
	b.open("/reservations")
	b.waitText("#reservations", "scontrol create reservation")
	b.open("/usage")
	b.waitText("main", "No usage in this period")

	c.Must(c.Dir, "sacctmgr", "-i", "add", "account", "vision")
	c.Must(c.Dir, "scontrol", "create", "reservation", "ReservationName=firmware", "StartTime=now+2days", "Duration=2:00:00", "Nodes=ALL", "Flags=MAINT,DAILY")
	submit := func() string {
		return c.Must(c.Dir, "sbatch", "--parsable", "--account=vision", "--nodes=2", "--gpus-per-node=8", "--time=3:00:00", "--wrap", "sleep 600")
	}
	c.WaitState(time.Minute, submit(), "RUNNING")
	waiting := submit()

	b.open("/reservations")
	b.waitText("#reservation-firmware", "Daily")
	b.waitText("#planned-"+waiting, "n[1-2]")
	b.waitText("#timeline", "firmware")
	b.screenshot("reservations")
	b.click(`a[href="/reservations?range=24h"]`)
	b.waitText("#timeline [aria-current]", "24 hours")
	b.waitText("#timeline", "Job "+waiting)
	b.waitNoText("#timeline", "firmware")

	c.Must(c.Dir, "scancel", waiting)
	b.open("/usage")
	b.waitText("#accounts", "vision")
	b.waitText("#shares", "vision")
	b.screenshot("usage")
}
