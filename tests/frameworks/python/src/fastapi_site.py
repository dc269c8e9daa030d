import asyncio
import contextlib
import hashlib
import time
from typing import Annotated

import httpx
import pydantic
import sqlalchemy
from fastapi import BackgroundTasks, Depends, FastAPI, Request, Response, UploadFile
from fastapi.responses import StreamingResponse
from sqlalchemy import orm

from euston import db, events, kv

store = kv.Store()
engine = sqlalchemy.create_engine("sqlite+euston://")
shared_connection = db.connect()
SELF = "http://my-app"


class Base(orm.DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "items"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    name: orm.Mapped[str] = orm.mapped_column(unique=True)


class Order(pydantic.BaseModel):
    name: str
    count: int = 1


@contextlib.asynccontextmanager
async def lifespan(_app):
    async def tick():
        while True:
            await asyncio.sleep(0.1)

    ticking = asyncio.create_task(tick())
    yield {"greeting": "started", "lock": asyncio.Lock(), "waiting": []}
    ticking.cancel()


app = FastAPI(lifespan=lifespan)


@app.middleware("http")
async def add_header(request, call_next):
    response = await call_next(request)
    response.headers["x-middleware"] = "ran"
    return response


def open_session():
    Base.metadata.create_all(engine)
    with orm.Session(engine) as session:
        yield session


@app.get("/lifespan")
@app.head("/lifespan")
async def state(request: Request):
    return request.state.greeting


@app.post("/orders")
def order(order: Order) -> Order:
    return order


@app.delete("/orders", status_code=204)
def delete():
    return Response(status_code=204)


@app.post("/upload")
async def upload(file: UploadFile):
    return len(await file.read())


@app.post("/digest")
async def digest(request: Request):
    found = hashlib.sha256()
    async for part in request.stream():
        found.update(part)
    return found.hexdigest()


@app.get("/stream")
async def stream():
    async def parts():
        yield "first\n"
        while store.get("continue") is None:
            await asyncio.sleep(0.05)
        yield "second\n"

    return StreamingResponse(parts())


@app.get("/large")
def large():
    return Response(b"0123456789" * 300_000)


@app.get("/sleep")
async def sleep(seconds: float):
    await asyncio.sleep(seconds)
    return "awake"


@app.get("/timeout")
async def timeout():
    async with httpx.AsyncClient() as client:
        try:
            await asyncio.wait_for(client.get(f"{SELF}/sleep?seconds=3"), 0.1)
        except TimeoutError:
            return (await client.get(f"{SELF}/lifespan", timeout=60)).json() + " after a timeout"


@app.get("/meet")
async def meet(request: Request):
    """Two requests in one sandbox: the second one completes the first one's future."""
    if request.state.waiting:
        request.state.waiting.pop().set_result("met")
        return "met"
    future = asyncio.get_running_loop().create_future()
    request.state.waiting.append(future)
    try:
        return await asyncio.wait_for(future, 2)
    except TimeoutError:
        request.state.waiting.remove(future)
        return "alone"


@app.post("/background")
def background(tasks: BackgroundTasks):
    def finish():
        while store.get("continue") is None:
            time.sleep(0.05)
        store.set("background", "done")

    tasks.add_task(finish)
    return "accepted"


@app.post("/detached")
async def detached():
    async def finish():
        await asyncio.sleep(1.5)
        store.set("detached", "done")

    asyncio.create_task(finish())
    return "accepted"


@app.get("/threads")
async def threads():
    async def nested():
        await asyncio.sleep(0.01)
        return 3

    loop = asyncio.get_running_loop()
    return [await asyncio.to_thread(int, "1"), await loop.run_in_executor(None, int, "2"), await asyncio.to_thread(asyncio.run, nested())]


@app.get("/fail")
def fail():
    print("about to fail")
    return 1 / 0


@app.get("/httpx")
async def call(url: str, timeout: float = 60):
    try:
        async with httpx.AsyncClient(timeout=timeout) as client:
            return (await client.get(url)).text
    except httpx.HTTPError as error:
        return f"{type(error).__name__}: {error}"


@app.get("/httpx/post")
async def post():
    async with httpx.AsyncClient(timeout=60) as client:
        return (await client.post(f"{SELF}/digest", content=b"x" * 1_000_000)).json()


@app.post("/items/{name}")
def add_item(name: str, session: Annotated[orm.Session, Depends(open_session)]):
    try:
        session.add(Item(name=name))
        session.commit()
    except sqlalchemy.exc.IntegrityError:
        return Response("duplicate", 409)
    session.add(Item(name="undone"))
    session.flush()
    session.rollback()
    return [[item.id, item.name] for item in session.scalars(sqlalchemy.select(Item).order_by(Item.id))]


@app.post("/notes/{text}")
async def add_note(text: str, then: str = "commit"):
    """Awaits in a transaction, on a connection that all requests share."""
    shared_connection.execute("INSERT INTO notes (text) VALUES (:text)", {"text": text})
    await asyncio.sleep(0.2)
    if then != "forget":
        getattr(shared_connection, then)()
    return then


@app.get("/notes")
def notes():
    return [text for (text,) in db.connect().execute("SELECT text FROM notes ORDER BY text")]


@app.post("/publish")
def publish():
    events.publish("note.added", {"text": "ü"})


@app.post("/events")
async def receive_event(request: Request):
    store.set("event", f"{request.headers['ce-type']} {(await request.json())['text']}")


@app.get("/kv/{key}")
def read(key: str):
    return store.get(key)


@app.post("/kv/{key}")
def increment(key: str):
    return [store.increment(key, 2), key in list(store.keys())]


@app.delete("/kv/{key}")
def remove(key: str):
    store.delete(key)
