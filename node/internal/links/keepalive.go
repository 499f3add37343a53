package links

import "time"

// silenceLimit is how long an adapter may send no keep-alive events.
const silenceLimit = time.Minute

// keepAlive follows the events that an Elastic Fabric Adapter sends to its driver. Its port says that it is active whatever happens.
// Its counters of unresponsive peers are left alone, because they rise on the healthy nodes.
type keepAlive struct {
	count     string
	changedAt time.Time
	// quietReadings guards against a machine that was paused, and a clock that jumped.
	quietReadings int
	// quickChanges counts changes that followed each other closely. The driver states no period, so silence is a fault only in
	// an adapter that was seen to send often.
	quickChanges int
}

// hasStopped takes a reading.
func (k *keepAlive) hasStopped(p port, now time.Time) bool {
	count := readWord(p.deviceDir, "hw_counters/keep_alive_rcvd")
	if count == "" {
		return false
	}
	silence := now.Sub(k.changedAt)
	if count != k.count {
		if silence < silenceLimit/4 {
			k.quickChanges++
		}
		k.count, k.changedAt, k.quietReadings = count, now, 0
		return false
	}
	k.quietReadings++
	sendsOften := k.quickChanges > 1
	return sendsOften && silence >= silenceLimit && k.quietReadings >= int(silenceLimit/interval)
}
