"""The SDKs of OpenAI, Anthropic and Google call a stand-in for their APIs through the gateway.

    language_models.py serve                     # prints its port
    language_models.py call GATEWAY KEY PORT     # prints the expected cost of each call, by the start of its path
    language_models.py spent GATEWAY KEY         # calls routes whose quota is spent, with the SDKs' default retries
"""

import base64
import json
import sys
import threading
import time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

WORDS = ["Hello", " there"]
# More than the limit's whole quota if it were text, and more than 1 MiB.
PHOTO = b"\xff\xd8\xff" + bytes(1_200_000)
client_left = threading.Semaphore(0)


def chat(request):
    usage = {"prompt_tokens": 1000, "completion_tokens": 700, "total_tokens": 1700}
    usage |= {"prompt_tokens_details": {"cached_tokens": 800}, "completion_tokens_details": {"reasoning_tokens": 698}}
    if not request.get("stream"):
        return {"choices": [{"index": 0, "message": {"role": "assistant", "content": "".join(WORDS)}}], "usage": usage}
    events = [{"choices": [{"index": 0, "delta": {"content": word}}], "usage": None} for word in WORDS]
    if request.get("stream_options", {}).get("include_usage"):
        events.append({"choices": [], "usage": usage})
    return [*events, "[DONE]"]


def responses(request):
    usage = {"input_tokens": 60000, "output_tokens": 20000, "total_tokens": 80000}
    done = {"id": "r", "output": [], "usage": usage | {"input_tokens_details": {"cached_tokens": 50000}}}
    if not request.get("stream"):
        return done
    deltas = [{"type": "response.output_text.delta", "delta": word} for word in WORDS]
    created = {"type": "response.created", "response": {"id": "r", "usage": None}}
    return [created, *deltas, {"type": "response.completed", "response": done}]


def messages(request):
    usage = {"input_tokens": 4, "cache_creation_input_tokens": 40000, "cache_read_input_tokens": 1000}
    message = {"id": "m", "type": "message", "role": "assistant", "model": "m", "content": []}
    if "tools" in request:
        steps = [usage | {"type": "message", "model": "m", "output_tokens": 50}]
        steps.append({"type": "advisor_message", "model": "big", "input_tokens": 1500, "output_tokens": 500})
        usage |= {"iterations": steps}
    if not request.get("stream"):
        return message | {"usage": usage | {"output_tokens": 50}}
    return [
        {"type": "message_start", "message": message | {"usage": usage | {"output_tokens": 1}}},
        {"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": ""}},
        *({"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": word}} for word in WORDS),
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 50}},
        {"type": "message_stop"},
    ]


def content(_request):
    events = [{"candidates": [{"content": {"parts": [{"text": word}]}}]} for word in WORDS]
    events[0]["usageMetadata"] = {"promptTokenCount": 300, "totalTokenCount": 300}
    usage = {"promptTokenCount": 300, "cachedContentTokenCount": 200, "candidatesTokenCount": 2}
    events[-1]["usageMetadata"] = usage | {"thoughtsTokenCount": 98, "totalTokenCount": 400}
    return events


OPERATIONS = {
    "completions": chat,
    "responses": responses,
    "embeddings": lambda _: {"data": [{"embedding": [0.5]}], "usage": {"prompt_tokens": 8, "total_tokens": 8}},
    "transcriptions": lambda _: {"text": "Hi", "usage": {"input_tokens": 30, "output_tokens": 2, "total_tokens": 32}},
    "messages": messages,
    "count_tokens": lambda _: {"input_tokens": 9},
    "streamGenerateContent": content,
    "generateContent": lambda request: content(request)[-1],
    "countTokens": lambda _: {"totalTokens": 9},
    "batchEmbedContents": lambda _: {"embeddings": [{"values": [0.5]}], "usageMetadata": {"promptTokenCount": 8}},
}


class Provider(BaseHTTPRequestHandler):
    def begin(self, media_type):
        self.send_response(200)
        self.send_header("content-type", media_type)
        self.end_headers()

    def do_GET(self):
        if self.path == "/left":
            client_left.release()
        self.begin("application/json")
        self.wfile.write(json.dumps(responses({})).encode())

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        request = {} if self.headers["content-type"].startswith("multipart/") else json.loads(body)
        response = OPERATIONS[self.path.split("?")[0].replace(":", "/").split("/")[-1]](request)
        if isinstance(response, dict):
            self.begin("application/json")
            self.wfile.write(json.dumps(response).encode())
            return
        self.begin("text/event-stream")
        for place, event in enumerate(response):
            if place == 1 and "/abandoned" in self.path:
                assert client_left.acquire(timeout=60)
                # More than a socket takes, so the gateway notices that the client has left.
                self.wfile.write((b":" + b" " * 1000 + b"\n\n") * 1000)
            name = f"event: {event['type']}\n" if "type" in event else ""
            self.wfile.write(f"{name}data: {event if isinstance(event, str) else json.dumps(event)}\n\n".encode())


def call(gateway, key, port):
    import anthropic
    import openai
    from google import genai

    expected = {}

    def base(route, case, cost):
        expected[f"/{route}/{case}/"] = cost
        return f"http://{gateway}/{route}/{case}"

    def gpt(case, cost, route="openai"):
        return openai.OpenAI(base_url=base(route, case, cost) + "/v1", api_key=key, max_retries=0)

    def claude(case, cost, route="anthropic"):
        return anthropic.Anthropic(base_url=base(route, case, cost), api_key=key, max_retries=0)

    def gemini(case, cost, route="gemini"):
        return genai.Client(vertexai=False, api_key=key, http_options={"base_url": base(route, case, cost)})

    def abandon(stream):
        next(iter(stream))
        stream.close()
        connection = HTTPConnection("127.0.0.1", int(port))
        connection.request("GET", "/left")
        connection.getresponse().read()

    def rejected(reason, request):
        try:
            request()
        except (openai.BadRequestError, anthropic.BadRequestError) as error:
            assert reason in error.response.text, error.response.text
        else:
            raise AssertionError(f"a call was accepted despite: {reason}")

    def ask(content="Hi", **more):
        return {"model": "m", "messages": [{"role": "user", "content": content}], **more}

    # Tokens, and money at 100 for output, 10 for input, 1 for a cache read and 20 for a cache write.
    cost = {"tokens": 1700, "money": 70000 + 2000 + 800}
    gpt("plain", cost).chat.completions.create(**ask())
    stream = gpt("silent", cost).chat.completions.create(**ask(stream=True, n=2))
    assert [event.choices[0].delta.content for event in stream] == WORDS
    stream = gpt("asked", cost).chat.completions.create(**ask(stream=True, stream_options={"include_usage": True}))
    assert list(stream)[-1].usage.total_tokens == 1700
    abandon(gpt("abandoned", cost).chat.completions.create(**ask(stream=True)))
    photo = base64.b64encode(PHOTO).decode()
    image = {"type": "image_url", "image_url": {"url": f"data:image/jpeg;base64,{photo}"}}
    list(gpt("photo", cost).chat.completions.create(**ask([image], stream=True)))
    cost = {"tokens": 80000, "money": 2000000 + 100000 + 50000}
    follow_up = {"model": "m", "input": "Go on", "previous_response_id": "r", "stream": True}
    assert list(gpt("responses", cost).responses.create(**follow_up))[-1].response.usage.total_tokens == 80000
    abandon(gpt("abandoned-response", cost).responses.create(**follow_up))
    gpt("stored", {"tokens": 0, "money": 0}).responses.retrieve("r")
    gpt("embedding", {"tokens": 8, "money": 80}).embeddings.create(model="m", input="Hi")
    gpt("upload", {"tokens": 32, "money": 500}).audio.transcriptions.create(model="m", file=("a.mp3", b"ID3"))
    rejected("omit background", lambda: gpt("background", {}).responses.create(model="m", input="Hi", background=True))
    rejected("cannot be metered", lambda: gpt("secret", {}).realtime.client_secrets.create())
    list(gpt("responses", {"tokens": 80000}, "openai-terms").responses.create(**follow_up))

    cost = {"tokens": 41054, "money": 5000 + 40 + 1000 + 800000}
    image = {"type": "image", "source": {"type": "base64", "media_type": "image/jpeg", "data": photo}}
    claude("photo", cost).messages.create(**ask([image], max_tokens=100))
    with claude("stream", cost).messages.stream(**ask(max_tokens=100)) as stream:
        assert stream.get_final_text() == "".join(WORDS)
    abandon(claude("abandoned", cost).messages.create(**ask(max_tokens=9000, stream=True)))
    advisor = {"type": "advisor_20260301", "name": "advisor", "model": "big"}
    advised = {"tokens": cost["tokens"] + 2000, "money": cost["money"] + 500000 + 150000}
    claude("advisor", advised).beta.messages.create(**ask(max_tokens=100, tools=[advisor]))
    fallback = ask(max_tokens=100, fallbacks=[{"model": "other"}])
    rejected("no price", lambda: claude("fallback", {}).beta.messages.create(**fallback))
    claude("count", {"tokens": 0, "money": 0}).messages.count_tokens(**ask())
    list(claude("stream", {"tokens": 41054}, "anthropic-terms").messages.create(**ask(max_tokens=100, stream=True)))

    cost = {"tokens": 400, "money": 10000 + 1000 + 200}
    with gemini("photo", cost) as client:
        image = genai.types.Part.from_bytes(data=PHOTO, mime_type="image/jpeg")
        client.models.generate_content(model="m", contents=["Hi", image], config={"candidate_count": 2})
    for route, charged in ("gemini", cost), ("gemini-terms", {"tokens": 400}):
        with gemini("stream", charged, route) as client:
            assert [event.text for event in client.models.generate_content_stream(model="m", contents="Hi")] == WORDS
    with gemini("count", {"tokens": 0, "money": 0}) as client:
        client.models.count_tokens(model="m", contents="Hi")
    with gemini("embedding", {"tokens": 8, "money": 80}) as client:
        client.models.embed_content(model="m", contents="Hi")
    print(json.dumps(expected))


def spent(gateway, key):
    import anthropic
    import openai
    from google import genai

    def fails(status, request):
        try:
            request()
        except Exception as error:  # noqa: BLE001 (the SDKs share no base class)
            assert status in (getattr(error, "status_code", None), getattr(error, "code", None)), repr(error)
        else:
            raise AssertionError("a call was accepted despite a spent quota")

    def sleep(seconds):
        assert seconds < 10, f"an SDK sleeps for {seconds} s"

    time.sleep = sleep
    ask = {"model": "m", "messages": [{"role": "user", "content": "Hi"}], "max_tokens": 100}
    gpt = openai.OpenAI(base_url=f"http://{gateway}/openai/v1", api_key=key)
    fails(429, lambda: gpt.chat.completions.create(**ask))
    claude = anthropic.Anthropic(base_url=f"http://{gateway}/anthropic", api_key=key)
    fails(429, lambda: claude.messages.create(**ask))
    with genai.Client(vertexai=False, api_key=key, http_options={"base_url": f"http://{gateway}/gemini"}) as gemini:
        fails(429, lambda: gemini.models.generate_content(model="m", contents="Hi"))
        fails(429, lambda: gemini.interactions.create(model="m", input="Hi"))
    with genai.Client(vertexai=False, api_key=key, http_options={"base_url": f"http://{gateway}/paid"}) as gemini:
        fails(402, lambda: gemini.interactions.create(model="m", input="Hi"))


if sys.argv[1] == "serve":
    server = ThreadingHTTPServer(("127.0.0.1", 0), Provider)
    print(server.server_port, flush=True)
    server.serve_forever()
elif sys.argv[1] == "spent":
    spent(*sys.argv[2:])
else:
    call(*sys.argv[2:])
