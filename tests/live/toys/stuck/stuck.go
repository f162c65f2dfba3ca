// A program with three goroutines that wait for a lock, one that never stops computing, and one that often wakes up.
package main

import (
	"fmt"
	"sync"
	"time"
)

var lock sync.Mutex

func waitForLock() {
	lock.Lock()
}

func spin() {
	for {
	}
}

// The two ways to wait overwrite each other's frames.
func tick() {
	for {
		time.Sleep(time.Millisecond)
		<-time.After(time.Millisecond)
	}
}

func main() {
	lock.Lock()
	for i := 0; i < 3; i++ {
		go waitForLock()
	}
	go spin()
	go tick()
	fmt.Println("ready")
	time.Sleep(time.Hour)
}
