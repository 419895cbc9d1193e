package sandbox

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"strings"
	"syscall"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/experimental"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"
	"github.com/tetratelabs/wazero/sys"

	"muster/internal/fn/child"
)

func runWASI(module []byte, cacheDir string) error {
	ctx := experimental.WithMemoryAllocator(context.Background(), experimental.MemoryAllocatorFunc(newMemory))
	engine, program, err := compile(ctx, module, cacheDir)
	if err != nil {
		return fmt.Errorf("has rejected the module: %w", err)
	} else if program.ExportedFunctions()["_start"] == nil {
		return errors.New("has rejected the module: it exports no _start; build a program for wasip1, not a library or a component")
	}
	debug.FreeOSMemory()
	markCached(cacheDir)
	enter()
	// For a file, wazero would let the guest change its flags and times.
	streams := wazero.NewModuleConfig().WithStdin(struct{ io.Reader }{os.Stdin}).WithStdout(struct{ io.Writer }{os.Stdout}).WithStderr(struct{ io.Writer }{os.Stderr})
	_, err = engine.InstantiateModule(ctx, program, streams.WithArgs("function").WithSysWalltime().WithSysNanotime().WithSysNanosleep().WithRandSource(rand.Reader))
	if exit, ok := errors.AsType[*sys.ExitError](err); ok {
		return fmt.Errorf("exited with the code %d; its log may say why", exit.ExitCode())
	} else if err != nil {
		fmt.Fprintln(os.Stderr, err) // with the stack trace
		reason, _, _ := strings.Cut(err.Error(), "\n")
		return fmt.Errorf("crashed: %s", strings.TrimPrefix(reason, "module[] function[_start] failed: "))
	}
	return errors.New("exited; it must answer requests until its input ends")
}

func compile(ctx context.Context, module []byte, cacheDir string) (engine wazero.Runtime, program wazero.CompiledModule, err error) {
	configs := []wazero.RuntimeConfig{wazero.NewRuntimeConfig()} // a cache that fails says nothing about the module
	if cacheDir == "" {
		configs[0] = wazero.NewRuntimeConfigInterpreter()
	} else if cache, err := wazero.NewCompilationCacheWithDir(cacheDir); err == nil {
		configs = append([]wazero.RuntimeConfig{configs[0].WithCompilationCache(cache)}, configs...)
	}
	for _, config := range configs {
		engine = wazero.NewRuntimeWithConfig(ctx, config)
		wasi_snapshot_preview1.MustInstantiate(ctx, engine)
		if program, err = engine.CompileModule(ctx, module); err == nil {
			break
		}
		_ = os.RemoveAll(cacheDir) // so that the next process fills it again
	}
	return engine, program, err
}

// memory is the guest's address space. It is reserved whole, so that growing it copies nothing.
type memory []byte

func newMemory(_, _ uint64) experimental.LinearMemory {
	m, err := syscall.Mmap(-1, 0, child.MaxMemory, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		fail(fmt.Errorf("got no memory: %w", err))
	}
	return memory(m)
}

// Reallocate ends a guest that exceeds the limit, so that the reason does not depend on its language.
func (m memory) Reallocate(size uint64) []byte {
	if size > uint64(len(m)) {
		fail(fmt.Errorf("used more than %d MiB of memory", child.MaxMemory>>20))
	}
	return m[:size]
}

// Free does nothing, because the process ends with the guest.
func (memory) Free() {}
