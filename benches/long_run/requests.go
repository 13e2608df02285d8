// Requests on a schedule, and their latency.

package main

import (
	"cmp"
	"context"
	"log"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// The default limits of an API server, for reads and writes together.
	maxInFlight    = 600
	attemptTimeout = 10 * time.Second
	retryPause     = 100 * time.Millisecond
	retryTimeout   = 2 * time.Minute
)

// A request can be sent again after an error.
type request func(ctx context.Context) error

// A timing is the time from the start at which a request was due, and the time from then to its success.
type timing struct{ due, latency time.Duration }

// A schedule sends requests when they are due, whether or not earlier ones have their response.
type schedule struct {
	begun    time.Time
	stopped  chan struct{}
	inFlight chan struct{}
	running  sync.WaitGroup
	failed   atomic.Int64
	// The errors that were logged.
	errors sync.Map

	mutex         sync.Mutex
	single, lists []timing
}

func newSchedule() *schedule {
	return &schedule{stopped: make(chan struct{}), inFlight: make(chan struct{}, maxInFlight)}
}

// every sends a request at a random time in each interval, and adds its timing to a list. A request that
// waits for maxInFlight is late, which counts as latency.
func (s *schedule) every(interval time.Duration, timings *[]timing, next func(turn int) request) {
	s.running.Go(func() {
		for turn := 0; ; turn++ {
			due := time.Duration(turn)*interval + rand.N(interval)
			select {
			case <-s.stopped:
				return
			case <-time.After(due - time.Since(s.begun)):
			}
			s.inFlight <- struct{}{}
			s.running.Go(func() {
				s.retry(next(turn))
				latency := time.Since(s.begun) - due
				<-s.inFlight
				s.mutex.Lock()
				defer s.mutex.Unlock()
				*timings = append(*timings, timing{due, latency})
			})
		}
	})
}

// retry sends a request until it succeeds, and logs each error once.
func (s *schedule) retry(send request) {
	for begun, attempt := time.Now(), 0; ; attempt++ {
		ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
		err := send(ctx)
		cancel()
		if err == nil {
			return
		}
		if attempt == 0 {
			s.failed.Add(1)
		}
		if time.Since(begun) > retryTimeout {
			log.Fatalf("a request has failed for %v: %v", retryTimeout, err)
		}
		if _, logged := s.errors.LoadOrStore(err.Error(), true); !logged {
			log.Printf("retrying after: %v", err)
		}
		time.Sleep(retryPause)
	}
}

// stop ends the schedule, and waits for the requests in flight.
func (s *schedule) stop() {
	close(s.stopped)
	s.running.Wait()
}

// figures returns the fields of Requests in run.rs.
func (s *schedule) figures() map[string]any {
	worstMinute, steps := 0.0, []any{}
	for _, minute := range split(s.single, time.Minute) {
		worstMinute = max(worstMinute, percentile(minute, 99.9))
	}
	for number, timings := range split(s.single, *step) {
		if len(timings) > 0 {
			at := step.Seconds() * float64(number+1)
			median, tail := percentile(timings, 50), percentile(timings, 99.9)
			steps = append(steps, map[string]any{"at": at, "median": median, "tail": tail})
		}
	}
	return map[string]any{
		"sent":         len(s.single) + len(s.lists),
		"failed":       s.failed.Load(),
		"median":       percentile(s.single, 50),
		"worst_minute": worstMinute,
		"list":         percentile(s.lists, 50),
		"steps":        steps,
	}
}

// split groups timings by the window in which they were due. The last window takes a rest of less than half
// of its length, since a percentile of those few requests would be their maximum.
func split(timings []timing, window time.Duration) [][]timing {
	var end time.Duration
	for _, t := range timings {
		end = max(end, t.due)
	}
	windows := make([][]timing, max(1, end.Round(window)/window))
	for _, t := range timings {
		number := min(int(t.due/window), len(windows)-1)
		windows[number] = append(windows[number], t)
	}
	return windows
}

// percentile returns a percentile of the latency in ms, or 0 if there is no timing.
func percentile(timings []timing, percent float64) float64 {
	if len(timings) == 0 {
		return 0
	}
	slices.SortFunc(timings, func(a, b timing) int { return cmp.Compare(a.latency, b.latency) })
	return timings[int(float64(len(timings))*percent/100)].latency.Seconds() * 1e3
}
