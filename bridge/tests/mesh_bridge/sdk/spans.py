"""Records 1,000 spans with the default settings of the OpenTelemetry SDK, and exits."""

from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
for number in range(1000):
    provider.get_tracer("pump").start_span(f"stroke-{number:04}").end()
provider.shutdown()
