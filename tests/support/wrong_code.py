"""Learners' code that a check must survive: it never ends, raises, or exits."""

import asyncio
import time


def returns(number):
    return number


def endless(number=0):
    while True:
        number += 1


def stubborn():
    number = 0
    while True:
        try:
            number += 1
        except:  # noqa: E722
            number -= 1


def restarts():
    while True:
        try:
            while True:
                pass
        except:  # noqa: E722
            pass


def restarts_with_continue():
    while True:
        try:
            restarts()
        except BaseException:  # noqa: BLE001
            continue


def restarts_in_a_generator():
    def numbers():
        while True:
            try:
                restarts()
            except:  # noqa: E722
                yield 1

    return sum(numbers())


class Restarting:
    def __init__(self):
        while True:
            try:
                self.work()
            except:  # noqa: E722
                self.iterations = 0

    def work(self):
        self.iterations = 0
        while True:
            self.iterations += 1


def sleeps_and_asks():
    while True:
        time.sleep(3600)


def exits():
    raise SystemExit(3)


def interrupted():
    raise KeyboardInterrupt


async def sleeps(times):
    for _ in range(times):
        await asyncio.sleep(1)
    return "rested"


async def spins():
    while True:
        await asyncio.sleep(0)


async def sleeps_forever():
    while True:
        await asyncio.sleep(1)


async def waits_forever():
    await asyncio.get_running_loop().create_future()


async def stubborn_coroutine():
    while True:
        try:  # noqa: SIM105
            await asyncio.sleep(0)
        except:  # noqa: E722
            pass


async def restarts_in_a_coroutine():
    while True:
        try:
            await asyncio.sleep(0)
            restarts()
        except:  # noqa: E722
            await asyncio.sleep(0)


async def fails():
    await asyncio.sleep(1)
    return {}["missing"]
