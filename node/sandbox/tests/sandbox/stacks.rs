//! `euston:process/stacks`, with a guest that interprets a list of steps on whichever stack is running.

use crate::common::{Recorder, ended, image, new_runtime, run, runtime, spec, start, until, wat};
use euston_sandbox::{Entry, ExitReason};
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    /// Exits with 100 and the number of the refusal, if there is one.
    Reserve,
    Switch(u16),
    /// Recurses by this many hundred frames, and continues there.
    Descend(u16),
    /// Leaves the last `Descend`, or else the stack's function.
    Return,
    /// Exits with a checksum of the stacks on which the steps ran.
    Exit,
    Trap,
    /// Waits in the host for this many milliseconds.
    Sleep(u16),
    /// Computes until the node marks a slice.
    AwaitSlice,
    /// Repeats the steps from this index.
    Jump(u16),
    /// Has the host allocate, and switches to the stack 1 in the allocator.
    SwitchInRealloc,
}
use Step::*;

const TABLE_ALIAS: &str =
    r#"(alias core export $main "euston:process/stacks" (core table $table))"#;

fn guest(steps: &[Step]) -> String {
    let encode = |step: &Step| {
        let (code, operand) = match *step {
            Reserve => (0, 0),
            Switch(stack) => (1, stack),
            Descend(hundreds) => (2, hundreds),
            Return => (3, 0),
            Exit => (4, 0),
            Trap => (5, 0),
            Sleep(milliseconds) => (6, milliseconds),
            AwaitSlice => (7, 0),
            Jump(index) => (8, index),
            SwitchInRealloc => (9, 0),
        };
        format!(
            "\\{code:02x}\\00\\{:02x}\\{:02x}",
            operand & 255,
            operand >> 8
        )
    };
    let steps: String = steps.iter().map(encode).collect();
    format!(
        r#"(component
        (import "euston:process/stacks@0.1.0" (instance $stacks
            (type $r (enum "disabled" "sandbox-limit" "node-limit" "out-of-memory"))
            (export "refusal" (type $refusal (eq $r)))
            (export "reserve" (func (result (result u32 (error $refusal)))))
            (export "mark-slices" (func (param "flag" (list u8))))))
        (import "euston:process/readiness@0.1.0" (instance $readiness
            (export "wait" (func (param "timeout-nanoseconds" s64) (param "max" u32) (result (list u32))))))
        (import "wasi:cli/exit@0.2.12" (instance $exit (export "exit-with-code" (func (param "status-code" u8)))))
        (core module $base
            (memory (export "memory") 1)
            (table (export "table") 2 funcref)
            (func (export "realloc") (param i32 i32 i32 i32) (result i32)
                (if (i32.load (i32.const 32)) (then (call_indirect (param i32) (i32.const 1) (i32.const 1))))
                (i32.const 64)))
        (core instance $base (instantiate $base))
        (alias core export $base "memory" (core memory $memory))
        (alias core export $base "realloc" (core func $realloc))
        (core func $reserve (canon lower (func $stacks "reserve") (memory $memory)))
        (core func $mark (canon lower (func $stacks "mark-slices") (memory $memory)))
        (core func $wait (canon lower (func $readiness "wait") (memory $memory) (realloc $realloc)))
        (core func $exit (canon lower (func $exit "exit-with-code")))
        (core module $main
            (import "base" "memory" (memory 1))
            (import "base" "table" (table $table 2 funcref))
            (import "" "reserve" (func $reserve (param i32)))
            (import "" "mark" (func $mark (param i32 i32)))
            (import "" "wait" (func $wait (param i64 i32 i32)))
            (import "" "exit" (func $exit (param i32)))
            (export "euston:process/stacks" (table $table))
            (elem (i32.const 0) $start)
            (data (i32.const 128) "{steps}")
            (global $next (mut i32) (i32.const 0))
            (global $target (mut i32) (i32.const 0))
            (global $sum (mut i32) (i32.const 0))
            (func $start (call $interpret (global.get $target)))
            (func $descend (param $own i32) (param $frames i32)
                (if (local.get $frames)
                    (then (call $descend (local.get $own) (i32.sub (local.get $frames) (i32.const 1))))
                    (else (call $interpret (local.get $own)))))
            (func $interpret (param $own i32) (local $at i32) (local $operand i32)
                (loop $step
                    (local.set $at (i32.shl (global.get $next) (i32.const 2)))
                    (local.set $operand (i32.load16_u offset=130 (local.get $at)))
                    (global.set $next (i32.add (global.get $next) (i32.const 1)))
                    (global.set $sum (i32.rem_u (i32.add (i32.mul (global.get $sum) (i32.const 7)) (local.get $own)) (i32.const 97)))
                    (block $9 (block $8 (block $7 (block $6 (block $5 (block $4 (block $3 (block $2 (block $1 (block $0
                        (br_table $0 $1 $2 $3 $4 $5 $6 $7 $8 $9 (i32.load8_u offset=128 (local.get $at))))
                    (call $reserve (i32.const 0))
                    (if (i32.load8_u (i32.const 0)) (then (call $exit (i32.add (i32.const 100) (i32.load8_u (i32.const 4))))))
                    (br $step))
                    (global.set $target (local.get $operand))
                    (call_indirect (param i32) (local.get $operand) (i32.const 1))
                    (br $step))
                    (call $descend (local.get $own) (i32.mul (local.get $operand) (i32.const 100)))
                    (br $step))
                    return)
                    (call $exit (global.get $sum)))
                    unreachable)
                    (call $wait (i64.mul (i64.extend_i32_u (local.get $operand)) (i64.const 1000000)) (i32.const 1) (i32.const 0))
                    (br $step))
                    (i32.store8 (i32.const 16) (i32.const 6))
                    (call $mark (i32.const 16) (i32.const 1))
                    (loop $spin (call $nothing) (br_if $spin (i32.ne (i32.load8_u (i32.const 16)) (i32.const 7))))
                    (br $step))
                    (global.set $next (local.get $operand))
                    (br $step))
                    (i32.store (i32.const 32) (i32.const 1))
                    (call $wait (i64.const 0) (i32.const 1) (i32.const 0))
                    (br $step)))
            (func $nothing)
            (func (export "run") (result i32) (call $interpret (i32.const 0)) (i32.const 0)))
        (core instance $main (instantiate $main (with "base" (instance $base)) (with "" (instance
            (export "reserve" (func $reserve)) (export "mark" (func $mark)) (export "wait" (func $wait)) (export "exit" (func $exit))))))
        {TABLE_ALIAS}
        (func $run (result (result)) (canon lift (core func $main "run")))
        (instance $exports (export "run" (func $run)))
        (export "wasi:cli/run@0.2.0" (instance $exports)))"#
    )
}

/// The exit code, or a part of the trap's message.
fn predict(steps: &[Step]) -> Result<i32, &'static str> {
    let (mut depths, mut running, mut sum) = (vec![0], 0, 0);
    for step in steps {
        sum = (sum * 7 + running as i32) % 97;
        match *step {
            Reserve => depths.push(0),
            Switch(stack)
                if usize::from(stack) == running || usize::from(stack) >= depths.len() =>
            {
                return Err("which is running or was not reserved");
            }
            Switch(stack) => running = stack.into(),
            Descend(_) => depths[running] += 1,
            Return if depths[running] > 0 => depths[running] -= 1,
            Return if running == 0 => return Ok(0),
            Return | Trap => return Err("unreachable"),
            Exit => break,
            SwitchInRealloc => return Err("cannot leave"),
            Sleep(_) | AwaitSlice | Jump(_) => {}
        }
    }
    Ok(sum)
}

/// Valid steps without an end.
fn random_steps(next: &mut impl FnMut(u16) -> u16) -> (Vec<Step>, u16) {
    let (mut steps, mut depths, mut running) = (vec![Reserve], vec![0, 0], 0);
    for _ in 0..next(200) {
        let count = depths.len() as u16;
        steps.push(match next(40) {
            0..4 => {
                depths.push(0);
                Reserve
            }
            4..9 => {
                depths[running] += 1;
                Descend(next(20))
            }
            9..13 if depths[running] > 0 => {
                depths[running] -= 1;
                Return
            }
            13 => Sleep(1),
            14 => AwaitSlice,
            _ => {
                running = (running + 1 + usize::from(next(count - 1))) % depths.len();
                Switch(running as u16)
            }
        });
    }
    (steps, running as u16)
}

fn generator(seed: u64) -> impl FnMut(u16) -> u16 {
    let mut state = seed;
    move |bound| {
        state = (state ^ (state >> 29))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .wrapping_add(1);
        (state >> 40) as u16 % bound
    }
}

#[tokio::test]
async fn random_switches_end_as_predicted_and_leave_nothing_behind() {
    let (runtime, _dir) = new_runtime();
    for seed in 0..84 {
        let (mut steps, running) = random_steps(&mut generator(seed));
        let ends: [&[Step]; 7] = [
            &[Exit],
            &[Trap],
            &[Return; 200],
            &[Switch(running)],
            &[Switch(1000)],
            &[SwitchInRealloc],
            &[Descend(60_000)],
        ];
        steps.extend(ends[seed as usize % ends.len()]);
        let expect = match steps.last() {
            Some(Descend(_)) => Err("call stack exhausted"),
            _ => predict(&steps),
        };
        let image = runtime.prepare(wat(&guest(&steps))).await.unwrap();
        let container = runtime.start(spec(&image, Entry::Command, &Arc::default()));
        let exit = ended(&container.await.unwrap()).await;
        match expect {
            Ok(code) => assert_eq!((exit.code, &*exit.message), (code, ""), "seed {seed}"),
            Err(part) => assert!(exit.message.contains(part), "seed {seed}: {exit}"),
        }
        until("the memory is free", || runtime.usage().memory_bytes == 0).await;
    }
}

#[tokio::test]
async fn a_guest_can_be_killed_at_any_step() {
    let (runtime, _dir) = new_runtime();
    for seed in 0..30 {
        let mut next = generator(seed);
        let (mut steps, running) = random_steps(&mut next);
        let (at, other) = (steps.len() as u16, u16::from(running == 0));
        let ends: [&[Step]; 3] = [
            &[Jump(at)],
            &[Switch(other), Switch(running), Jump(at)],
            &[Sleep(60_000)],
        ];
        steps.extend(ends[seed as usize % ends.len()]);
        let image = runtime.prepare(wat(&guest(&steps))).await.unwrap();
        let container = runtime.start(spec(&image, Entry::Command, &Arc::default()));
        let container = container.await.unwrap();
        tokio::time::sleep(Duration::from_millis(next(40).into())).await;
        container.kill();
        assert_eq!(ended(&container).await.reason, ExitReason::Stopped);
        until("the memory is free", || runtime.usage().memory_bytes == 0).await;
    }
}

#[tokio::test]
async fn stacks_are_limited_and_charged_to_their_container() {
    let endless = image(&guest(&[Reserve, Jump(0)])).await;
    for (limit, code) in [(128 << 20, 101), (16 << 20, 103)] {
        let (exit, _) = run(&endless, |spec| spec.memory_limit_bytes = Some(limit)).await;
        assert_eq!(exit.code, code);
    }
    // Each stack uses at least 1.5 MiB, and has left that depth before its next switch.
    let visit = |stack| [Reserve, Switch(stack), Descend(1_000), Return, Sleep(1)];
    let steps: Vec<_> = (1..=20).flat_map(visit).chain([Exit]).collect();
    let deep = image(&guest(&steps)).await;
    let (exit, _) = run(&deep, |spec| spec.memory_limit_bytes = Some(16 << 20)).await;
    assert_eq!(exit.reason, ExitReason::OomKilled, "{exit}");
    let (exit, _) = run(&deep, |spec| spec.memory_limit_bytes = Some(256 << 20)).await;
    assert_eq!(Ok(exit.code), predict(&steps), "{exit}");
}

#[tokio::test]
async fn a_node_can_turn_stacks_off() {
    let (runtime, _dir) = new_runtime();
    runtime.set_guest_threads(false);
    for (step, code) in [(Reserve, 100), (Switch(1), 134)] {
        let image = runtime.prepare(wat(&guest(&[step, Exit]))).await.unwrap();
        let container = runtime.start(spec(&image, Entry::Command, &Arc::default()));
        assert_eq!(ended(&container.await.unwrap()).await.code, code);
    }
}

#[tokio::test]
async fn a_stop_ends_a_guest_that_waits_on_another_stack() {
    let image = image(&guest(&[Reserve, Switch(1), Sleep(60_000)])).await;
    let output = Arc::new(Recorder::default());
    let container = start(spec(&image, Entry::Command, &output)).await;
    container.stop(Duration::from_secs(30)).await;
    assert_eq!(ended(&container).await.code, 143);
}

#[tokio::test]
async fn images_cannot_reach_the_built_ins() {
    let built_ins = "the threading built-ins";
    let lift = r#"(func $own (result (result)) (canon lift (core func $main "run")))"#;
    for (addition, expect) in [
        ("(core func (canon thread.index))".to_owned(), built_ins),
        (
            "(component (core func (canon thread.suspend)))".to_owned(),
            built_ins,
        ),
        (
            "(core func (canon context.get i32 1))".to_owned(),
            built_ins,
        ),
        (
            r#"(import "euston-leave-stack" (func (param "a" u32) (result u32)))"#.to_owned(),
            "euston-leave-stack",
        ),
        (
            "(core func (canon waitable-set.new))".to_owned(),
            "a synchronous command",
        ),
        (
            format!("{lift} (core func (canon lower (func $own)))"),
            "must not call itself",
        ),
        (
            "(type $r (resource (rep i32))) (core func (canon resource.new $r))".to_owned(),
            "define a resource",
        ),
        (
            r#"(export "base" (core module $base))"#.to_owned(),
            "must not pass on modules",
        ),
    ] {
        let text = guest(&[Exit]).replace(TABLE_ALIAS, &format!("{TABLE_ALIAS} {addition}"));
        let error = runtime().prepare(wat(&text)).await.unwrap_err().to_string();
        assert!(error.contains(expect), "{addition}: {error}");
    }
    let without_table = wat(&guest(&[Exit]).replace(TABLE_ALIAS, ""));
    let error = runtime().prepare(without_table).await.unwrap_err();
    assert!(error.to_string().contains("an alias of a table"), "{error}");
}
