package main

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"time"
)

// uniqueID returns 32 hexadecimal digits.
func uniqueID() string {
	id := make([]byte, 16)
	if _, err := rand.Read(id); err != nil {
		panic(err)
	}
	return hex.EncodeToString(id)
}

// numberedID returns a request id for a key: the time in microseconds, and a random caller.
func numberedID() string {
	number := fmt.Sprintf("%013x", uint64(time.Now().UnixMicro())%(1<<52-1)+1)
	return fmt.Sprintf("%s-%s-8%s6d-a10c-e1%s", number[:8], number[8:12], number[12:], uniqueID()[:10])
}
