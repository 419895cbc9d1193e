// Command rogue is a guest that misbehaves on request. Tests build it for WASI.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"strings"
)

var kept [][]byte

func recurse(n int) int { return recurse(n+1) + 1 }

func main() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var request struct {
			Seq  int
			Body struct{ Do, Path string }
		}
		if json.Unmarshal(lines.Bytes(), &request) != nil {
			os.Exit(1)
		}
		const change = `"record":{"stored":true}`
		fields := `"function":{"name":"rogue","ops":{"run":{}}}`
		switch request.Body.Do {
		case "loop":
			for len(kept) == 0 {
			}
		case "recurse":
			recurse(0)
		case "allocate":
			for {
				kept = append(kept, make([]byte, 1<<24))
			}
		case "flood":
			for {
				fmt.Print(strings.Repeat("x", 1<<16))
			}
		case "garbage":
			fmt.Println("hello")
			fields = change
		case "spy":
			_, errFile := os.ReadFile(request.Body.Path)
			_, errDir := os.ReadDir("/")
			fields = fmt.Sprintf(`"reply":{"file":%t,"dir":%t,"variables":%d}`, errFile == nil, errDir == nil, len(os.Environ()))
		}
		fmt.Printf("{\"seq\":%d,%s}\n", request.Seq, fields)
	}
}
