package budget

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

const free = 100

func bound(t *testing.T, b *Budget, owner Owner) *Claim {
	claim := NewClaim(t.Context(), 0)
	claim.Bind(b, owner, free)
	return claim
}

func wantCharge(t *testing.T, claim *Claim, bytes int, want error) *Claim {
	t.Helper()
	if err := claim.Charge(bytes); err != want {
		t.Fatalf("a charge of %d bytes to %d: got %v, want %v", bytes, claim.owner, err, want)
	}
	return claim
}

// fillTotal gives the users from 100 on their whole shares.
func fillTotal(t *testing.T, b *Budget) (claims []*Claim) {
	for i := range 2 * total / userShare {
		claims = append(claims, wantCharge(t, bound(t, b, Owner(100+i/2)), userShare/2+free, nil))
	}
	return claims
}

func TestAUsersShareKeepsOutOnlyThatUsersLargeRequests(t *testing.T) {
	b := new(Budget)
	first := wantCharge(t, bound(t, b, 1), 10*maxCharge, nil)
	wantCharge(t, bound(t, b, 1), maxCharge, ErrShare).Release()
	wantCharge(t, bound(t, b, 1), 1<<20, nil).Release()
	wantCharge(t, bound(t, b, 2), maxCharge, nil).Release()
	first.Release()
	wantCharge(t, bound(t, b, 1), maxCharge, nil).Release()
	if b.used != 0 || len(b.holders) != 0 || len(b.byOwner) != 0 {
		t.Errorf("%d bytes, %d claims and %d owners are left", b.used, len(b.holders), len(b.byOwner))
	}
}

func TestOrdinaryRequestsPassWhenTheTotalIsUsedUp(t *testing.T) {
	b := new(Budget)
	fillTotal(t, b)
	wantCharge(t, bound(t, b, 1), 2*assuredShare, ErrTotal)
	wantCharge(t, bound(t, b, 1), assuredShare, nil)
	wantCharge(t, bound(t, b, 100), free, nil)
}

func TestOneOfTheRequestsThatGrowTogetherSurvives(t *testing.T) {
	b := new(Budget)
	growing := map[*Claim]bool{}
	for range 18 {
		growing[bound(t, b, 1)] = true
	}
	for range 16 {
		for claim := range growing {
			if claim.Charge(1<<20) != nil {
				delete(growing, claim)
			}
		}
	}
	if len(growing) != 1 {
		t.Errorf("%d requests survive", len(growing))
	}
}

func TestOldRequestsThatHaveArrivedCountOnlyAgainstTheirOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := new(Budget)
		watches := fillTotal(t, b)
		time.Sleep(othersPatience + 1)
		wantCharge(t, bound(t, b, 1), maxCharge, nil).Release()
		wantCharge(t, bound(t, b, 100), 2*free, ErrShare)
		for _, watch := range watches {
			wantCharge(t, watch, 0, nil).Release()
		}
		if b.used != 0 {
			t.Errorf("%d bytes are left", b.used)
		}
	})
}

// silentSender is a connection on which nothing arrives.
type silentSender struct {
	http.ResponseWriter
	body *io.PipeWriter
}

func (s silentSender) SetReadDeadline(time.Time) error { return s.body.Close() }

// stall begins a request that declares half a share and sends nothing. The channel gets the error of reading it.
func stall(t *testing.T, b *Budget, owner Owner) <-chan error {
	reader, writer := io.Pipe()
	t.Cleanup(func() { writer.Close() })
	request := httptest.NewRequest(http.MethodPost, "/", reader)
	request.ContentLength = userShare/2 + free
	request = Meter(silentSender{body: writer}, request)
	ClaimOf(request.Context()).Bind(b, owner, free)
	ended := make(chan error, 1)
	go func() {
		_, err := io.ReadAll(request.Body)
		ended <- err
	}()
	synctest.Wait()
	return ended
}

func TestSlowSendersAreRefusedOnlyWhenTheyAreInTheWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := new(Budget)
		first := stall(t, b, 100)
		stall(t, b, 100)
		time.Sleep(ownPatience - time.Second)
		wantCharge(t, bound(t, b, 100), maxCharge, ErrShare)
		for i := range 2*total/userShare - 2 {
			stall(t, b, Owner(101+i/2))
		}
		wantCharge(t, bound(t, b, 101), maxCharge, ErrShare)
		if synctest.Wait(); len(first) != 0 {
			t.Fatalf("a slow request that kept no other user out has ended: %v", <-first)
		}
		wantCharge(t, bound(t, b, 1), maxCharge, nil)
		if err := <-first; err != ErrSlow {
			t.Errorf("the slow request got %v", err)
		}
		wantCharge(t, bound(t, b, 2), maxCharge, ErrTotal) // the other senders are not slow yet
		time.Sleep(ownPatience + 1)
		wantCharge(t, bound(t, b, 101), maxCharge, nil)
	})
}

// BenchmarkSmallRequest is what metering adds to an ordinary call.
func BenchmarkSmallRequest(b *testing.B) {
	budget, request := new(Budget), httptest.NewRequest(http.MethodPost, "/", http.NoBody)
	for b.Loop() {
		metered := Meter(nil, request)
		claim := ClaimOf(metered.Context())
		claim.Bind(budget, 1, free)
		if _, err := metered.Body.Read(nil); err != io.EOF || claim.Charge(free) != nil {
			b.Fatal(err)
		}
		claim.Release()
	}
}
