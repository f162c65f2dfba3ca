// A program with three goroutines that wait for a lock, and one that never stops computing.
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

func main() {
	lock.Lock()
	for i := 0; i < 3; i++ {
		go waitForLock()
	}
	go spin()
	fmt.Println("ready")
	time.Sleep(time.Hour)
}
