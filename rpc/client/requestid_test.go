package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
)

func TestRequestIDsFollowAClockThatIsSetBack(t *testing.T) {
	NewRequestID()
	synctest.Test(t, func(t *testing.T) { // the clock goes back to the year 2000
		minted := time.Unix(uuid.MustParse(NewRequestID()).Time().UnixTime())
		if !minted.Equal(time.Now()) {
			t.Errorf("the id carries the time %v, want %v", minted, time.Now())
		}
	})
}
