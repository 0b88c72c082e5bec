// Package load offers payloads at a constant rate, whatever the system does. It counts as the
// client of Creto's own benchmark does (e2e/src/load.rs), and prints the same lines: the latency of
// a payload runs from the moment at which it was due until the client was told that it is final,
// and a payload that never becomes final is slower than all others.
package load

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// patience is how long after the measured time a payload may still become final.
const patience = 10 * time.Second

// The states of a payload that is not final. A final one has the nanoseconds from the start until
// the client was told.
const (
	pending = 0
	refused = -1
	failed  = -2
)

// Load is one run.
type Load struct {
	Targets    []string
	Size       int
	rate       uint64
	warmup     uint64
	seconds    uint64
	start      time.Time
	told       []atomic.Int64
	firstError atomic.Pointer[string]
}

type outcome struct {
	Due        uint64   `json:"due"`
	Finalized  uint64   `json:"finalized"`
	Refused    uint64   `json:"refused"`
	Failed     uint64   `json:"failed"`
	Throughput float64  `json:"throughput"`
	P50        *float64 `json:"p50Ms"`
	P99        *float64 `json:"p99Ms"`
	FirstError *string  `json:"firstError"`
}

// Check ends the process if there is an error.
func Check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

// New reads a run from the command line.
func New() *Load {
	l := &Load{}
	targets := flag.String("targets", "", "addresses, IP:PORT, comma-separated")
	flag.Uint64Var(&l.rate, "rate", 100, "payloads per second, all targets together")
	flag.Uint64Var(&l.warmup, "warmup", 3, "seconds before measuring")
	flag.Uint64Var(&l.seconds, "seconds", 15, "seconds that are measured")
	flag.IntVar(&l.Size, "size", 512, "bytes of a payload")
	flag.Parse()
	l.Targets = strings.Split(*targets, ",")
	l.told = make([]atomic.Int64, l.Total())
	return l
}

// Total is the number of payloads.
func (l *Load) Total() uint64 { return l.rate * (l.warmup + l.seconds) }

func (l *Load) dueAfter(index uint64) time.Duration {
	second := uint64(time.Second)
	return time.Duration(index/l.rate*second + index%l.rate*second/l.rate)
}

func (l *Load) end() time.Duration { return time.Duration(l.warmup+l.seconds) * time.Second }

// Deadline is the time after which an answer is too late.
func (l *Load) Deadline() time.Time { return l.start.Add(l.end() + patience) }

// Final notes that the client was told at a time that a payload is final.
func (l *Load) Final(index uint64, at time.Time) {
	l.told[index].CompareAndSwap(pending, max(1, int64(at.Sub(l.start))))
}

// Refused notes that the system had no room for a payload.
func (l *Load) Refused(index uint64) { l.told[index].CompareAndSwap(pending, refused) }

// Failed notes that a payload did not become final.
func (l *Load) Failed(index uint64, why string) {
	l.told[index].CompareAndSwap(pending, failed)
	l.firstError.CompareAndSwap(nil, &why)
}

// Run offers the payloads in turn to the targets, and prints the result. Each begins with its
// number; its other bytes are random. send must not wait. settle returns when all answers are
// there, or at the deadline.
func (l *Load) Run(send func(target int, index uint64, payload []byte), settle func()) {
	l.start = time.Now().Add(200 * time.Millisecond)
	for index := range l.Total() {
		time.Sleep(time.Until(l.start.Add(l.dueAfter(index))))
		if index == l.rate*l.warmup {
			fmt.Println("measuring")
		}
		payload := make([]byte, l.Size)
		_, err := rand.Read(payload)
		Check(err)
		binary.BigEndian.PutUint64(payload, index)
		send(int(index%uint64(len(l.Targets))), index, payload)
	}
	time.Sleep(time.Until(l.start.Add(l.end())))
	fmt.Println("measured")
	settle()
	line, err := json.Marshal(l.outcome())
	Check(err)
	fmt.Println(string(line))
}

func (l *Load) outcome() outcome {
	from, to := time.Duration(l.warmup)*time.Second, l.end()
	result := outcome{Due: l.rate * l.seconds, FirstError: l.firstError.Load()}
	var latencies []float64
	inTime := 0
	for index := range l.told {
		told, due := l.told[index].Load(), l.dueAfter(uint64(index))
		at := time.Duration(told)
		final := told > 0 && at <= to+patience
		if final && at >= from && at < to {
			inTime++
		}
		if due >= from {
			switch {
			case final:
				latencies = append(latencies, float64(at-due)/1e6)
			case told == refused:
				result.Refused++
			}
		}
	}
	result.Finalized = uint64(len(latencies))
	result.Failed = result.Due - result.Finalized - result.Refused
	result.Throughput = float64(inTime) / float64(l.seconds)
	for range result.Failed {
		latencies = append(latencies, math.Inf(1))
	}
	slices.Sort(latencies)
	result.P50, result.P99 = percentile(latencies, 50), percentile(latencies, 99)
	return result
}

// percentile is by nearest rank. There is none among payloads that failed.
func percentile(sorted []float64, p float64) *float64 {
	if len(sorted) == 0 {
		return nil
	}
	value := sorted[max(int(math.Ceil(p/100*float64(len(sorted)))), 1)-1]
	if math.IsInf(value, 1) {
		return nil
	}
	return &value
}
